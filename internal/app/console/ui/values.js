// @ts-check
// Inputs, results and the values of events. A large value is shown by its size, with a download:
// the JSON in its place is only a placeholder.

import { now, request } from './api.js'
import { announce, refresh } from './app.js'
import { h } from './dom.js'
import { parse } from './json.js'
import { json, short } from './text.js'
import { bytes, failure, sentence, told } from './words.js'

/**
 * @typedef {import('./history.js').Event} Event
 * @typedef {import('./history.js').History} History
 * @typedef {import('./history.js').ProcessRecord} ProcessRecord
 */

/** Laying out a megabyte of JSON would stall the page. */
const mostCharacters = 50_000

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
  const busy = 'Loading…'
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
function block(owner, value, name) {
  const text = formatted.get(owner) ?? json(value(), 2) ?? 'null'
  formatted.set(owner, text)
  if (text.length <= mostCharacters) return h('pre', { tabindex: 0 }, text)
  return [
    h('pre', { tabindex: 0 }, `${text.slice(0, mostCharacters)}…`),
    h('p', { class: 'detail' }, 'Only the start is shown. ', downloadButton(name, () => save(new Blob([text]), name))),
  ]
}

/**
 * Shows the value of an event: a short one on its line, and a long one after a click.
 * @param {History} history
 * @param {Event} event
 * @param {boolean} [unfolded] Show a long value at once.
 */
export function eventValue(history, event, unfolded) {
  const { value, sequence } = event
  if (value?.large) return largeValue(history, String(sequence), value.size)
  if (!value || ['null', '{}'].includes(value.text)) return ''
  const text = value.cut ? value.text.replace(/\s+/g, ' ') : json(parse(value.text)) ?? ''
  if (!value.cut && text.length <= 72) return h('p', { class: 'detail' }, h('code', {}, text))
  const key = `${history.id} ${history.life} ${sequence}`
  const readWhole = () => event.value?.cut && track(key, () => history.readWhole(event))
  if (unfolded && !progress.has(key)) queueMicrotask(readWhole)
  const whole = value.cut ? h('p', { class: 'detail' }, progress.get(key) ?? 'Loading…') : block(value, () => parse(value.text), `${history.id}-${sequence}`)
  if (unfolded) return whole
  return h('details', {}, h('summary', { onclick: () => void readWhole() }, h('code', {}, `${[...text.slice(0, 128)].slice(0, 64).join('')}…`), value.size > 1024 && ` ${bytes(value.size)}`), whole)
}

/**
 * @param {ProcessRecord} record
 * @param {string} heading The tag for the two headings.
 */
export function inputAndResult(record, heading) {
  const { id, input, large_input: largeInput, large_result: largeResult, status } = record
  const output = status.await_output
  const given = Object.entries(input).filter(([name]) => name !== 'type')
  const result = () => {
    if (largeResult) return largeValue(record, 'result', largeResult.size)
    if (output?.type === 'success') return block(output, () => output.value, `${id}-result`)
    if (output?.type === 'failure') return h('pre', { tabindex: 0, class: 'alarm' }, output.message?.includes('\n') ? `${output.code}: ${output.message}` : failure(output))
    return h('p', { class: 'none' }, output ? sentence(told(record, now())) : 'None yet.')
  }
  return h('div', { class: 'values', 'data-key': 'values' },
    h('div', {}, h(heading, {}, 'Input'),
      largeInput ? largeValue(record, 'input', largeInput.size) : block(input, () => given.length === 1 ? given[0][1] : Object.fromEntries(given), `${id}-input`)),
    h('div', {}, h(heading, {}, output?.type === 'failure' ? 'Error' : 'Result'), result()))
}
