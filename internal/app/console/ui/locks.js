// @ts-check
// The locks with their holders and waiters, by name, a page at a time.

import { call, now } from './api.js'
import { go, visit } from './app.js'
import { field, h, pager, table } from './dom.js'
import { lockAddress } from './links.js'
import { mark } from './rows.js'
import { fromField, spaced, toField } from './text.js'
import { ago, count, instant, number } from './words.js'

/**
 * @typedef {object} Lock
 * @property {string} name
 * @property {string} [holder]
 * @property {number} fencing_token Only a held lock has it and the next.
 * @property {number} claimed_at_ms
 * @property {boolean} [temporary]
 * @property {number} [waiter_count]
 * @property {{owner_id: string, since_ms: number}[]} [waiters] The first ten.
 *
 * @typedef {{locks: Lock[], next: string}} Data
 */

export const title = () => 'Locks'
export const every = 2000

const pageSize = 100

/** One call examines 10,000 locks at most, so a filter may need several to fill a page. */
const mostCalls = 20

/**
 * Only the leader lists locks, so this does not fall back to a stale read.
 * @param {URLSearchParams} params
 * @returns {Promise<Data>}
 */
export async function load(params) {
  const filter = { prefix: params.get('prefix') ?? '', held: Boolean(params.get('held')) }
  /** @type {Data} */
  const data = { locks: [], next: params.get('page') ?? '' }
  for (let calls = 0; calls < mostCalls; calls++) {
    const page = await call('ListLocks', { filter, page: { size: pageSize - data.locks.length, token: data.next } })
    data.locks.push(...page.locks ?? [])
    data.next = page.next_page_token ?? ''
    if (!data.next || data.locks.length === pageSize) break
  }
  return data
}

/** @param {Data} data */
export function spoken({ locks, next }) {
  if (locks.length > 0) return `${count(locks.length, 'lock')}${next ? ' on this page' : ''}`
  return next ? 'No match so far' : 'No locks'
}

/**
 * @param {Data} data
 * @param {URLSearchParams} params
 */
export function show(data, params) {
  const columns = [['Name', 'id'], ['State', 'state'], ['Holder', 'holder'], ['Fencing token', 'lasted'], ['Waiters', 'waiters'], ['Held since', 'when']]
  return [
    h('section', { class: 'lead short' }, h('h1', {}, title())),
    filterForm(params),
    h('section', { 'data-key': 'locks' },
      h('h2', {}, spoken(data)),
      data.locks.length > 0 && table({ class: 'list locks', 'aria-label': 'Locks' }, columns, data.locks.map(row)),
      data.locks.length === 0 && params.size === 0 && h('p', { class: 'empty' }, 'A lock appears here when an application or ', h('code', {}, 'holdfast lease hold'), ' takes it.'),
      pager(params, data.next, pageSize)),
  ]
}

/**
 * Names and owners are never shortened, since they may differ only in the middle.
 * @param {Lock} lock
 */
function row(lock) {
  const { name, holder, claimed_at_ms: since } = lock
  return h('tr', { 'data-key': name, 'data-row': true },
    h('th', { scope: 'row', class: 'id' }, h('a', { href: lockAddress(name) }, spaced(name))),
    h('td', { class: holder ? 'state held' : 'state' }, h('span', { 'aria-hidden': 'true' }, mark('lock')), holder ? 'Held' : 'Free'),
    h('td', { class: 'holder' }, holder && spaced(holder)),
    h('td', { class: 'lasted' }, holder && String(lock.fencing_token)),
    h('td', { class: 'waiters' }, waiters(lock)),
    h('td', { class: 'when', title: holder && instant(since) }, holder && ago(since, now())))
}

/** @type {(lock: Lock) => unknown} */
const waiters = ({ waiter_count: total = 0, waiters: [next] = [] }) => next && [`${number(total)} waiting, next: `, h('bdi', {}, spaced(next.owner_id))]

/** What was entered into the filter. A refresh would otherwise reset a field that has lost the focus. */
let draft = { visit: 0, prefix: '', held: false }

/** @param {URLSearchParams} params */
export function filterForm(params) {
  if (draft.visit !== visit()) draft = { visit: visit(), prefix: toField(params.get('prefix') ?? ''), held: Boolean(params.get('held')) }
  /** @param {Event} event */
  function apply(event) {
    event.preventDefault()
    const chosen = [['prefix', fromField(draft.prefix)], ['held', draft.held ? '1' : '']].filter(([, value]) => value)
    go(`locks?${new URLSearchParams(chosen)}`, { stay: true })
  }
  /** @param {Event} event */
  function toggle(event) {
    draft.held = !draft.held
    apply(event)
  }
  return h('form', { class: 'filter inline', 'data-key': 'filter', 'aria-label': 'Filter', onsubmit: apply },
    field('Name prefix', h('input', {
      name: 'prefix', value: draft.prefix, placeholder: 'any', autocomplete: 'off', spellcheck: 'false', autocapitalize: 'off',
      oninput: (/** @type {{target: HTMLInputElement}} */ { target }) => void (draft.prefix = target.value),
    })),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'held', checked: draft.held, onchange: toggle }), h('span', {}, 'Held only')),
    h('button', {}, 'Filter'))
}
