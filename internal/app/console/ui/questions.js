// @ts-check
// Lists of open questions, for the inbox and for the page of a job.
//
// One click answers a question, so a card must not move while it is on the page. A closed question
// keeps its place until the reader clears it or opens a page, and a new one goes to the end.

import { readKept } from './api.js'
import { refresh, visit } from './app.js'
import { focusPage, h } from './dom.js'
import { QuestionCard } from './question_card.js'

/**
 * @typedef {import('./history.js').History} History
 * @typedef {import('./question_card.js').Question} Question
 */

/** A page that stays open takes no more cards than this. */
const mostCards = 100
const mostOfJob = 20

/** @type {Map<string, QuestionCard>} The latest cards and those with a draft, which thus survives a look at other pages. */
const recent = new Map()

/** The cards of the open page, in their order. */
let page = { visit: 0, cards: /** @type {Map<string, QuestionCard>} */ (new Map()) }

/** @type {(question: Question) => string} */
const keyOf = ({ process_id: job, number }) => `${number} ${job}`

/** @param {Question} question */
function cardFor(question) {
  const key = keyOf(question)
  const known = recent.get(key)
  // A job that was deleted and submitted again may use the same number for another question.
  const card = known?.question.asked_at_ms === question.asked_at_ms && known ? known : new QuestionCard(question)
  card.problem = ''
  recent.delete(key)
  recent.set(key, card)
  if (card !== known) markRounds(card)
  for (const [oldKey, old] of [...recent].slice(0, -mostCards)) {
    if (!old.edited || old.closed) recent.delete(oldKey)
  }
  return card
}

/**
 * A job that cannot use an answer asks again under the same name, with a new number.
 * @param {QuestionCard} card A new one.
 */
function markRounds(card) {
  const { process_id: job, name, asked_at_ms: askedAt } = card.question
  for (const other of recent.values()) {
    const { question } = other
    if (question.process_id !== job || question.name !== name || question.asked_at_ms >= askedAt) continue
    other.superseded = true
    card.askedAgain = true
  }
}

/**
 * Brings the cards of the page up to date, and returns them.
 * @param {Question[]} open The open questions, oldest first.
 * @param {boolean} cut Later ones follow.
 * @returns {{cards: QuestionCard[], full: boolean}} If it is full, an open question has no card.
 */
export function cardsOf(open, cut) {
  const refreshed = page.visit === visit()
  if (!refreshed) page = { visit: visit(), cards: new Map() }
  const { cards } = page
  const listed = new Map(open.map((question) => [keyOf(question), question]))
  const until = cut ? open.at(-1)?.asked_at_ms ?? 0 : Infinity
  for (const [key, card] of cards) {
    if (card.question.asked_at_ms < until && !listed.has(key)) card.listed = false
  }
  for (const [key, question] of listed) {
    if (!cards.has(key) && cards.size >= mostCards) continue
    const card = cards.get(key) ?? cardFor(question)
    card.listed = true
    card.question.deadline_ms = question.deadline_ms
    cards.set(key, card)
    if (refreshed) card.watchForMove()
  }
  return { cards: [...cards.values()], full: [...listed.keys()].some((key) => !cards.has(key)) }
}

function clearClosed() {
  for (const [key, card] of page.cards) {
    if (card.closed) page.cards.delete(key)
  }
  focusPage()
  refresh()
}

/**
 * @param {string} heading
 * @param {{cards: QuestionCard[], full: boolean}} list
 * @param {boolean} namesJobs
 */
export function cardList(heading, { cards, full }, namesJobs) {
  for (const card of cards) card.namesJob = namesJobs
  return [
    h('div', { class: 'heading' }, h('h2', {}, heading),
      cards.some((card) => card.closed) && h('button', { type: 'button', class: 'quiet', onclick: clearClosed }, 'Clear closed')),
    cards.length > 0 && h('ul', {}, cards.map((card) => card.show())),
    full && h('p', { class: 'more' }, h('button', { type: 'button', class: 'quiet', onclick: clearClosed }, 'Clear the closed questions to see more')),
  ]
}

/**
 * Returns the oldest open questions of a job: one more than are shown, if it has more.
 * @param {import('./history.js').ProcessRecord} record
 * @param {History} history
 * @returns {Promise<Question[]>}
 */
export async function openQuestions(record, history) {
  const possible = history.more || [...history.questions.values()].some((row) => row.state === 'waiting')
  if (record.status.state !== 'running' || !possible) return []
  const listed = await readKept('ListQuestions', { filter: { process_id: record.id }, page: { size: mostOfJob + 1 } })
  return listed.questions ?? []
}

/**
 * @param {string} id
 * @param {Question[]} questions
 */
export function questionList(id, questions) {
  const more = questions.length > mostOfJob
  const list = cardsOf(questions.slice(0, mostOfJob), more)
  return list.cards.length > 0 && h('section', { class: 'questions', 'data-key': `questions ${id}` },
    cardList('Questions', list, false),
    more && h('p', { class: 'more' }, 'It has more open questions. They appear as these are answered.'))
}
