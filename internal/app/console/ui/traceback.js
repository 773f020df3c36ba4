// @ts-check
// An error and its traceback, in which the application's innermost frame is marked.

import { h } from './dom.js'
import { whenWhole } from './values.js'
import { failure } from './words.js'

/**
 * @typedef {import('./history.js').Event} Event
 * @typedef {import('./history.js').History} History
 * @typedef {{code?: string, message?: string}} Failure
 */

/** A frame as Python, JavaScript and Go print it. */
const frame = /^[ |]*File ".*", line \d+.*(?:\n[ |]* {4}(?!File ").*)*|^ +at .*:\d+:\d+\)?$|^\S.*\n {4}\S.*\.go:\d+.*/gm
const library = /site-packages|dist-packages|\/lib\/python3|node_modules|node:|\/pkg\/mod\/|@v\d|^(?:runtime[./]|panic\(|github\.com\/holdfast-registry\/holdfast\/work\.)/

/** @type {WeakMap<Element, string | null>} The text that each traceback on the page had when it was scrolled. */
const scrolled = new WeakMap()

/** Scrolls each new traceback to its marked frame. From then on the reader scrolls it. */
function scrollToFrames() {
  for (const box of document.querySelectorAll('.traceback')) {
    const own = /** @type {HTMLElement | null} */ (box.querySelector('.own'))
    if (!own || box.clientHeight === 0 || scrolled.get(box) === box.textContent) continue
    scrolled.set(box, box.textContent)
    box.scrollTop = own.offsetTop - Math.max(0, box.clientHeight - own.offsetHeight) / 2
  }
}

/** @param {string} traceback */
function tracebackView(traceback) {
  const text = traceback.trimEnd().replaceAll('\r\n', '\n').replaceAll('\t', '    ')
  const frames = [...text.matchAll(frame)]
  if (text.includes('(most recent call last)')) frames.reverse()
  const own = frames.find(([lines]) => !library.test(lines)) ?? frames[0]
  const [start, end] = own ? [own.index, own.index + own[0].length] : [text.length, text.length]
  queueMicrotask(scrollToFrames) // once it is in the document
  return h('div', { class: 'traceback', tabindex: 0, role: 'group', 'aria-label': 'Traceback' },
    start > 0 && h('pre', {}, text.slice(0, start)),
    own && h('pre', { class: 'own' }, own[0]),
    end < text.length && h('pre', {}, text.slice(end + 1)))
}

/**
 * Python ends a traceback with the error, and JavaScript begins with it. The panel has it above.
 * @param {{traceback: string, error?: Failure}} line
 */
function withoutMessage({ traceback, error }) {
  const text = traceback.trimEnd()
  const message = error?.message?.trim()
  if (message && text.endsWith(`\n${message}`)) return text.slice(0, -message.length)
  if (message && text.startsWith(`${message}\n`)) return text.slice(message.length + 1)
  return text
}

/**
 * Shows the traceback in an event.
 * @param {History} history
 * @param {Event} event
 */
export const tracebackOf = (history, event) => whenWhole(history, event, () => tracebackView(withoutMessage(event.line)))

/**
 * Returns the first line of an error.
 * @param {Failure} error
 */
export const headline = ({ code, message = '' }) => failure({ code, message: message.trim().split('\n')[0] })

/**
 * Shows an error. The message of a panic has its stack after the first line.
 * @param {Failure} error
 */
export function errorView(error) {
  const rest = error.message?.trim().replace(/^.*[\r\n]*/, '')
  return [h('p', { class: 'error' }, headline(error)), rest && tracebackView(rest)]
}

/** The journal route and the list of past leases keep about this much of a message. */
const keptBytes = 248

/**
 * Reports whether two errors are equal, as far as both are known.
 * @param {Failure | undefined} a
 * @param {Failure | undefined} b
 */
export function sameError(a, b) {
  if (!a || !b || (a.code ?? '') !== (b.code ?? '')) return false
  const [shorter, longer] = [a.message ?? '', b.message ?? ''].sort((x, y) => x.length - y.length)
  return shorter === longer || new TextEncoder().encode(shorter).length >= keptBytes && longer.startsWith(shorter.replace(/ ?…$/, ''))
}

/**
 * Returns the latest of the events that has a traceback for an error. Not every failure stores one.
 * @param {Event[]} events
 * @param {Failure} error
 */
export const tracedIn = (events, error) => events.findLast(({ line }) => line.traceback && sameError(line.error, error))

/**
 * Returns the notes that may have the traceback of a handler's failure, newest first. Equal notes are
 * stored once, so an attempt without its own may have failed like any earlier one with that error.
 * @param {Event[]} notes
 * @param {import('./history.js').ProcessRecord} record
 * @param {Failure} error
 * @param {number} at When the attempt failed.
 */
export function handlerTraces(notes, { runs }, error, at) {
  /** @type {{code?: string, ended_at_ms: number}[]} */
  const leases = runs?.past_leases ?? []
  const previous = leases.findLast((lease) => lease.code && lease.ended_at_ms < at)?.ended_at_ms ?? 0
  const matches = notes.filter(({ line, at_ms: written }) => written <= at && line.traceback && sameError(line.error, error)).reverse()
  return matches[0]?.at_ms > previous ? [matches[0]] : matches
}

const mostCandidates = 4

/**
 * Shows the traceback of a failure, or those that it may have had.
 * @param {History} history
 * @param {Event[]} events
 */
export const tracebacksOf = (history, events) => [
  events.length > 1 && h('p', { class: 'detail' }, 'This attempt stored no new traceback. Earlier attempts with the same error had these:'),
  events.slice(0, mostCandidates).map((event) => tracebackOf(history, event)),
]
