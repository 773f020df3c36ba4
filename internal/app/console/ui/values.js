// @ts-check
// Inputs, results and the values of events. A large value is shown by its size, with a download:
// the JSON in its place is only a placeholder.

import { request } from './api.js'
import { announce, refresh } from './app.js'
import { h } from './dom.js'
import { parse } from './json.js'
import { json, short } from './text.js'
import { bytes } from './words.js'

/**
 * @typedef {import('./history.js').Event} Event
 * @typedef {import('./history.js').History} History
 * @typedef {import('./history.js').ProcessRecord} ProcessRecord
 */

/** Laying out a megabyte of JSON would stall the page. */
const mostCharacters = 50_000

const busy = 'Loading…'

/** @type {Map<string, string>} How each download or read is going, by job, generation and entry. */
const progress = new Map()

/** @type {WeakMap<object, string>} Formatted text, which is otherwise made again every second. */
const formatted = new WeakMap()

/**
 * Runs a task once at a time, and shows how it goes.
 * @param {string} key
 * @param {() => Promise<void>} task
 */
async function track(key, task) {
  if (progress.get(key) === busy) return
  progress.set(key, busy)
  refresh()
  try {
    await task()
    progress.delete(key)
  } catch (error) {
    const { message } = /** @type {Error} */ (error)
    progress.set(key, message)
    announce(message)
  }
  refresh()
}

/**
 * @param {Blob} blob
 * @param {string} name
 */
function save(blob, name) {
  const href = URL.createObjectURL(blob)
  const link = /** @type {HTMLElement} */ (h('a', { href, download: `${name}.json` }))
  link.click()
  setTimeout(() => URL.revokeObjectURL(href), 60_000)
}

/** @type {(name: string, onclick: () => unknown) => Element} */
const downloadButton = (name, onclick) => h('button', { type: 'button', class: 'quiet', 'aria-label': `Download ${short(name)}`, onclick }, 'Download')

/**
 * @param {{id: string, life: number}} process
 * @param {string} entry
 * @param {number} size
 */
function largeValue({ id, life }, entry, size) {
  const query = new URLSearchParams({ job_id: id, entry, generation: String(life) }).toString()
  // A link could not carry the access token.
  const download = () => track(query, async () => {
    const response = await request(`ReadValue?${query}`, { method: 'GET' })
    const blob = await response.blob().catch(() => undefined)
    if (blob?.size !== size) throw new Error('The download was cut off. If that happens again, the stored value may be corrupt.')
    save(blob, `${id}-${entry}`)
  })
  return h('p', { class: 'large' }, `Large value, ${bytes(size)}. `, downloadButton(`${id}-${entry}`, download), ' ', h('span', {}, progress.get(query)))
}

/**
 * @param {object} owner An object that is replaced whenever the value changes.
 * @param {() => unknown} value
 * @param {string} name
 */
export function block(owner, value, name) {
  const text = formatted.get(owner) ?? json(value(), 2) ?? 'null'
  formatted.set(owner, text)
  if (text.length <= mostCharacters) return h('pre', { tabindex: 0 }, text)
  return [
    h('pre', { tabindex: 0 }, `${text.slice(0, mostCharacters)}…`),
    h('p', { class: 'detail' }, 'Only the start is shown. ', downloadButton(name, () => save(new Blob([text]), name))),
  ]
}

/** @type {(history: History, event: Event) => string} */
const keyOf = (history, event) => `${history.id} ${history.life} ${event.sequence}`

/**
 * Reads what the node has cut from an event.
 * @param {History} history
 * @param {Event} event
 */
export function readWhole(history, event) {
  if (event.partial || event.value?.cut) track(keyOf(history, event), () => history.readWhole(event))
}

/**
 * Shows a part of an event, once all of it has been read.
 * @param {History} history
 * @param {Event} event
 * @param {() => unknown} show
 */
export function whenWhole(history, event, show) {
  if (!event.partial && !event.value?.cut) return show()
  const state = progress.get(keyOf(history, event))
  if (!state) queueMicrotask(() => readWhole(history, event))
  const failed = state && state !== busy
  return h('p', { class: 'detail' }, state ?? busy, ' ',
    failed && h('button', { type: 'button', class: 'quiet', onclick: () => readWhole(history, event) }, 'Try again'))
}

/**
 * Shows the whole value of an event.
 * @param {History} history
 * @param {Event} event
 */
export function wholeValue(history, event) {
  const { value, sequence } = event
  if (!value) return ''
  if (value.large) return largeValue(history, String(sequence), value.size)
  return whenWhole(history, event, () => block(value, () => parse(value.text), `${history.id}-${sequence}`))
}

/**
 * Shows the value of an event: a short one on its line, and a long one after a click.
 * @param {History} history
 * @param {Event} event
 */
export function eventValue(history, event) {
  const { value } = event
  if (value?.large) return wholeValue(history, event)
  if (!value || ['null', '{}'].includes(value.text)) return ''
  const text = value.cut ? value.text.replace(/\s+/g, ' ') : json(parse(value.text)) ?? ''
  if (!value.cut && text.length <= 72) return h('p', { class: 'detail' }, h('code', {}, text))
  const whole = value.cut ? h('p', { class: 'detail' }, progress.get(keyOf(history, event)) ?? busy) : wholeValue(history, event)
  return h('details', {},
    h('summary', { onclick: () => readWhole(history, event) }, h('code', {}, `${[...text.slice(0, 128)].slice(0, 64).join('')}…`), value.size > 1024 && ` ${bytes(value.size)}`),
    whole)
}

/** @param {ProcessRecord} record */
export function jobInput(record) {
  const { id, input, large_input: large } = record
  if (large) return largeValue(record, 'input', large.size)
  const given = Object.entries(input).filter(([name]) => name !== 'type')
  return block(input, () => given.length === 1 ? given[0][1] : Object.fromEntries(given), `${id}-input`)
}

/** @param {ProcessRecord} record */
export function jobResult(record) {
  const { id, large_result: large, status: { await_output: output } } = record
  if (large) return largeValue(record, 'result', large.size)
  return output?.type === 'success' && block(output, () => output.value, `${id}-result`)
}
