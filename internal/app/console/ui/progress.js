// @ts-check
// How far a job has come: the items of its maps, and the progress that it reports.

import { h } from './dom.js'
import { isNumber } from './json.js'
import { number } from './words.js'

/** @typedef {Record<string, number>} Counts */

/**
 * Draws counts as the shares of a bar. Screen readers get the text beside it instead.
 * @param {Counts} counts
 */
export const meter = (counts) => h('span', { class: 'meter', 'aria-hidden': 'true' },
  Object.entries(counts).map(([state, n]) => n > 0 && h('span', { class: state, style: { 'flex-grow': String(n) } })))

/** @type {Record<string, string>} */
const labels = { started: 'done or in progress', stopped: 'done or cut off' }

/** @type {(counts: Counts) => string} */
export const countsText = (counts) => Object.entries(counts).filter(([, n]) => n > 0).map(([state, n]) => `${number(n)} ${labels[state] ?? state}`).join(', ')

/**
 * Returns a bar for a progress report that has the numbers `done` and `total`, and false for any other.
 * @param {any} report
 */
export function progressBar(report) {
  if (!isNumber(report?.done) || !isNumber(report.total) || report.total <= 0) return false
  const percent = 100 * report.done / report.total
  return h('div', {}, `${number(report.done)} of ${number(report.total)}`, meter({ done: percent, left: 100 - percent }))
}
