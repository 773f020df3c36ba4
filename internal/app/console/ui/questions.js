// @ts-check
// The open questions of a job, and the dialog that answers one.

import { typedValue, valueField } from './actions.js'
import { call, isStale, now, optional } from './api.js'
import { action, ask } from './ask.js'
import { h } from './dom.js'
import { short } from './text.js'
import { instant, within } from './words.js'

/**
 * @typedef {import('./history.js').History} History
 * @typedef {{name: string, number: number, deadline_ms: number}} Question
 */

/** @type {WeakMap<History, {events: number, open: Question[]}>} */
const known = new WeakMap()

/**
 * GetJob reads the whole journal, so it is called only while a question may be open, and only after
 * a new event.
 * @param {import('./history.js').ProcessRecord} record
 * @param {History} history
 * @returns {Promise<Question[]>}
 */
export async function openQuestions(record, history) {
  const possible = history.more || [...history.questions.values()].some((row) => row.state === 'waiting')
  if (record.status.state !== 'running' || !possible) return []
  const events = history.more ? -1 : history.events.length
  if (known.get(history)?.events !== events && !isStale()) {
    const job = await optional(call('GetJob', { job_id: record.id }))
    known.set(history, { events, open: job?.questions ?? [] })
  }
  return known.get(history)?.open ?? []
}

/** @param {Question} question */
function deadline({ deadline_ms: due }) {
  if (!due) return 'It is being sent.'
  return due > now() ? `It expires ${within(due, now())}, on ${instant(due)}.` : `Its deadline passed on ${instant(due)}.`
}

/**
 * @param {string} id
 * @param {Question} question
 */
const answer = (id, question) => ask({
  title: `Answer ${short(question.name)}`,
  text: `Sends the answer to ${short(id)}. A question can be answered only once. ${deadline(question)}`,
  button: 'Send answer', reason: false, fields: /** @type {any} */ ([valueField('')]),
  act: (/** @type {{value: string}} */ { value }, /** @type {string} */ key) =>
    call('AnswerJob', { job_id: id, number: question.number, value: typedValue(value), request_id: key }),
})

const mostQuestions = 20

/**
 * @param {string} id
 * @param {Question[]} questions
 */
export const questionList = (id, questions) => questions.length > 0 && h('section', { class: 'questions', 'data-key': 'questions' },
  h('h2', { class: 'unseen' }, 'Open questions'),
  h('ul', {}, questions.slice(0, mostQuestions).map((question) => h('li', { 'data-key': String(question.number) },
    h('div', {}, h('p', {}, 'Question ', h('b', {}, short(question.name, 96)), ' is waiting for an answer.'), h('p', { class: 'detail' }, deadline(question))),
    action('Answer', short(question.name), () => answer(id, question))))),
  questions.length > mostQuestions && h('p', { class: 'more' }, `These are the oldest ${mostQuestions} of ${questions.length} open questions.`))
