// @ts-check
// The panel under the waterfall: the times, entries and values of the selected row.

import { now } from './api.js'
import { fact, h } from './dom.js'
import { inProgress } from './outline.js'
import { lineTold } from './process.js'
import { processLink } from './rows.js'
import { short } from './text.js'
import { amountsTold, ownUsage, stepUsage, treeUsage } from './usage.js'
import { eventValue, inputAndResult } from './values.js'
import { count, dayAndClock, elapsed, told } from './words.js'

/** @typedef {import('./outline.js').Item} Item */

/** A step can be retried thousands of times. */
const mostEntries = 20

/** @type {(item: Item) => string[]} */
const pathOf = ({ parent, row }) => parent ? [...pathOf(parent), row.name] : []

/**
 * @param {Item} item
 * @param {number} start When the run began.
 */
export function rowDetails(item, start) {
  const { row, history, type, state, from, to, record, job, level } = item
  const events = row.events.slice(-mostEntries)
  const untimed = type === 'step' && row.events.every(({ line }) => !line.took_ms)
  return h('div', { class: 'row-details', 'data-key': `details of ${row.key}`, role: 'group', 'aria-label': 'Selected row' },
    h('h3', {}, short(pathOf(item).join(' / ') || history.id, 150), h('span', {}, [type, state].filter(Boolean).join(', '))),
    h('dl', { class: 'figures' },
      to > 0 && fact(untimed ? 'Recorded' : 'Started', `${dayAndClock(from, now())} (+${elapsed(from - start)})`),
      to > from && fact(inProgress(state) ? 'So far' : 'Duration', elapsed(to - from)),
      untimed && fact('Run time', 'under 1 ms, or not recorded by this worker'),
      fact('Usage', job ? ownUsage(record) : stepUsage(row.events)),
      treeUsage(record) !== ownUsage(record) && fact('Tree usage', treeUsage(record)),
      level > 1 && job && fact('Process', [processLink(job), record && `, ${short(told(record, now()), 150)}`])),
    level > 1 && record && inputAndResult(record, 'h4'),
    row.events.length > events.length && h('p', { class: 'detail' }, `The timeline has ${count(row.events.length - events.length, 'earlier entry', 'earlier entries')}.`),
    h('ol', {}, events.map((event) => {
      const { mark, text, detail } = lineTold(event.line, event.value, eventValue(history, event, true))
      return h('li', { 'data-key': event.sequence, class: mark },
        h('time', {}, dayAndClock(event.at_ms, now())),
        h('div', {}, h('p', {}, text, event.line.took_ms && h('small', {}, ` ran ${elapsed(event.line.took_ms)}`), event.line.usage && h('small', {}, ` used ${amountsTold(event.line.usage)}`)),
          typeof detail === 'string' ? detail && h('p', { class: 'detail' }, detail) : detail))
    })))
}
