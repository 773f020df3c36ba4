// @ts-check
// The open questions of all jobs, oldest first.

import { optional, read, readKept } from './api.js'
import { go, visit } from './app.js'
import { may } from './caller.js'
import { field, h, pager } from './dom.js'
import { labelOf } from './query.js'
import { cardList, cardsOf } from './questions.js'
import { fromField, short, toField } from './text.js'
import { count } from './words.js'

/**
 * @typedef {object} Data
 * @property {import('./question_card.js').Question[]} questions
 * @property {string} [next]
 * @property {number} [total] It is missing if no call counts the matches.
 * @property {string[]} kinds
 */

/** @type {(params: URLSearchParams) => string} */
export const title = (params) => params.get('kind') ? `Inbox: ${short(params.get('kind'))}` : 'Inbox'
export const every = 3000

const pageSize = 25

/**
 * @param {URLSearchParams} params
 * @returns {Promise<Data>}
 */
export async function load(params) {
  const kind = params.get('kind') ?? ''
  const label = params.get('label')
  const token = params.get('page') ?? ''
  const [page, work] = await Promise.all([
    read('ListQuestions', { filter: { kind, labels: label ? labelOf(label) : undefined }, page: { size: pageSize, token } }),
    may('WorkCounts') ? optional(readKept('WorkCounts', {})) : undefined,
  ])
  const { questions = [], next_page_token: next } = page
  /** @type {{kind: string, questions: number}[]} */
  const asking = work?.counts.filter((/** @type {{questions?: number}} */ counts) => counts.questions) ?? []
  const counted = label ? 0 : asking.filter((counts) => !kind || counts.kind === kind).reduce((sum, counts) => sum + counts.questions, 0)
  return { questions, next, total: token || next ? counted || undefined : questions.length, kinds: asking.map((counts) => counts.kind) }
}

/** @param {Data} data */
export function spoken({ total }) {
  if (total === undefined) return 'Open questions'
  return total === 0 ? 'No open questions' : count(total, 'open question')
}

/**
 * @param {Data} data
 * @param {URLSearchParams} params
 */
export function show(data, params) {
  const list = cardsOf(data.questions, Boolean(data.next))
  return [
    h('section', { class: 'lead short' }, h('h1', {}, title(params))),
    filterForm(params, data.kinds),
    h('section', { class: 'questions', 'data-key': 'questions' },
      cardList(spoken(data), list, true),
      list.cards.length === 0 && h('p', { class: 'empty' }, params.size > 0 ? 'No open question matches.' : 'When a job asks for an approval or for other input, its question appears here.'),
      pager(params, !list.full && data.next, pageSize)),
  ]
}

/** What was typed into the filter and is not applied yet. */
let draft = { visit: 0, texts: /** @type {Record<string, string>} */ ({}) }

/**
 * Unlike the filter of the job list, it does not apply when a field loses the focus: the cards would
 * change while the reader is on the way to one.
 * @param {URLSearchParams} params
 * @param {string[]} kinds
 */
export function filterForm(params, kinds = []) {
  if (draft.visit !== visit()) draft = { visit: visit(), texts: { kind: toField(params.get('kind') ?? ''), label: toField(params.get('label') ?? '') } }
  const { texts } = draft
  /** @type {(name: string, props: object) => Element} */
  const text = (name, props) => h('input', {
    name, value: texts[name], autocomplete: 'off', spellcheck: 'false', autocapitalize: 'off', ...props,
    oninput: (/** @type {{target: HTMLInputElement}} */ { target }) => void (texts[name] = target.value),
  })
  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault()
    const chosen = Object.entries(texts).map(([name, typed]) => [name, fromField(typed)]).filter(([, value]) => value)
    go(`inbox?${new URLSearchParams(chosen)}`, { stay: true })
  }
  return h('form', { class: 'filter inline', 'data-key': 'filter', 'aria-label': 'Filter', onsubmit },
    field('Kind', text('kind', { placeholder: 'any', list: 'kinds' })),
    field('Label', text('label', { placeholder: 'name=value' })),
    h('button', {}, 'Filter'),
    h('datalist', { id: 'kinds' }, kinds.map((kind) => h('option', { value: toField(kind) }))))
}
