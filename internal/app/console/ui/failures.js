// @ts-check
// Failures grouped by kind and error code. These are what a bulk operation can select by, so each
// group has the buttons that repair it.

import { now, optional, read } from './api.js'
import { go } from './app.js'
import { allThatMatch } from './bulks.js'
import { changed, field, h } from './dom.js'
import { processLink } from './links.js'
import { lasts, queryOf, withDefaultRoots } from './query.js'
import { short } from './text.js'
import { ago, count, failing, failure, innermost, number } from './words.js'

/**
 * @typedef {import('./history.js').ProcessRecord} ProcessRecord
 * @typedef {{id: string, code: string, message: string, at: number}} Failure
 * @typedef {{kind: string, code: string, count: number, failures: Failure[]}} Group
 * @typedef {{filter: Record<string, unknown>, groups: Group[], exact: boolean, more: boolean}} Groups
 * @typedef {{failed: Groups, retrying: Groups}} Data
 */

export const title = () => 'Failures'
export const every = 10_000

const sampleSize = 500
const mostGroups = 20
const mostMessages = 3

/**
 * Returns the failure that the filter `code` matches: see spec 3.20.
 * @param {ProcessRecord} record
 * @returns {Failure | undefined}
 */
function failureOf(record) {
  const { attempt, step } = failing(record)
  const cause = record.status.await_output ?? step ?? attempt
  if (!cause) return undefined
  const inner = innermost(cause)
  // The heading of the group has the outer code.
  const message = failure({ code: inner.code === cause.code ? '' : inner.code, message: inner.message })
  return { id: record.id, code: cause.code ?? '', message, at: record.ended_at_ms || cause.at_ms }
}

/**
 * Groups the newest matches. If there are more, the preview of a bulk operation counts them all.
 * @param {Record<string, unknown>} filter
 * @param {string} action
 * @returns {Promise<Groups>}
 */
async function groupsOf(filter, action) {
  /** @type {(more: object, size: number) => Promise<{records: ProcessRecord[], total: number}>} */
  const search = (more, size) => read('SearchProcesses', { query: { filter: { ...filter, ...more }, order: filter.stuck ? 'newest' : 'ended' }, page: { size } })
  /** @type {Map<string, Group>} */
  const groups = new Map()
  /** @param {ProcessRecord} record */
  function add(record) {
    const [cause, { kind }] = [failureOf(record), record.identity]
    if (!cause) return
    const key = `${kind}\n${cause.code}`
    /** @type {Group} */
    const group = groups.get(key) ?? { kind, code: cause.code, count: 0, failures: [] }
    group.count = group.failures.push(cause)
    groups.set(key, group)
  }
  const { records, total } = await search({}, sampleSize)
  records.forEach(add)
  /** @type {{causes?: {name: string, count: number}[]} | false | undefined} */
  const preview = total > records.length && await optional(read('PreviewBulk', { spec: { action, filter } }))
  const causes = preview ? preview.causes ?? [] : []
  /** @param {string} name */
  const named = (name) => [...groups.values()].find(({ kind, code }) => name === `${kind}: ${code || filter.status}`)
  for (const { name, count } of causes.slice(0, mostGroups)) {
    const colon = name.lastIndexOf(': ')
    if (!named(name)) (await search({ kind: name.slice(0, colon), code: name.slice(colon + 2) }, mostMessages)).records.forEach(add)
    const group = named(name)
    if (group?.code) group.count = count
  }
  const sorted = [...groups.values()].sort((a, b) => b.count - a.count)
  return { filter, groups: sorted.slice(0, mostGroups), exact: total <= records.length || Boolean(preview), more: Math.max(sorted.length, causes.length) > mostGroups }
}

/**
 * @param {URLSearchParams} params
 * @returns {Promise<Data>}
 */
export async function load(params) {
  const { filter } = queryOf(withDefaultRoots(new URLSearchParams({ ...Object.fromEntries(params), status: 'failed', time: 'ended' })))
  // A child that is being retried has not affected its root yet, so it is always included.
  const [failed, retrying] = await Promise.all([groupsOf(filter, 'continue'), groupsOf({ status: 'running', stuck: true, kind: params.get('kind') || undefined }, 'cancel')])
  return { failed, retrying }
}

/** @param {Data} data */
export const spoken = ({ failed }) => count(failed.groups.length, 'group')

/**
 * @param {Data} data
 * @param {URLSearchParams} params
 */
export function show({ failed, retrying }, params) {
  const last = params.get('last') ?? ''
  const roots = failed.filter.roots ? '1' : '0'
  /** @type {(change: Record<string, string | null>) => unknown} */
  const choose = (change) => go(changed(params, change), { stay: true })
  return [
    h('section', { class: 'lead short' }, h('h1', {}, params.get('kind') ? `Failures: ${short(params.get('kind'))}` : 'Failures')),
    h('form', { class: 'filter inline', 'data-key': 'filter', 'aria-label': 'Filter' },
      field('Finished', h('select', { onchange: (/** @type {{target: HTMLSelectElement}} */ { target }) => choose({ last: target.value || null }) },
        Object.entries({ [last]: `Last ${last}`, ...lasts }).map(([value, text]) => h('option', { value, selected: value === last }, text)))),
      h('label', { class: 'check' }, h('input', { type: 'checkbox', checked: roots === '1', onchange: () => choose({ roots: roots === '1' ? '0' : '1' }) }), h('span', {}, 'Roots only'))),
    section('Failed', failed, { ...Object.fromEntries(params), status: 'failed', time: 'ended', roots }, 'No failed job matches.'),
    section('Failing and being retried', retrying, { status: 'running', roots: '0' }, 'No job is failing.'),
  ]
}

/**
 * @param {string} heading
 * @param {Groups} groups
 * @param {Record<string, string>} listed The parameters of the list that has all groups.
 * @param {string} empty
 */
function section(heading, { filter, groups, exact, more }, listed, empty) {
  return h('section', { 'data-key': heading }, h('h2', {}, heading),
    groups.length === 0 ? h('p', { class: 'empty' }, empty) : h('ul', { class: 'failures' }, groups.map((group) => {
      const { kind, code, failures } = group
      const name = `${short(kind)}: ${short(code) || 'no code'}`
      return h('li', { 'data-key': `${kind} ${code}`, 'data-row': true },
        h('strong', {}, number(group.count), !exact && '+'),
        h('div', {},
          h('h3', {}, h('a', { href: `processes?${new URLSearchParams({ ...listed, kind, code })}` }, name), h('small', {}, `latest: ${ago(Math.max(...failures.map(({ at }) => at)), now())}`)),
          messages(group)),
        // An empty kind or code would select the other groups too.
        kind && code && allThatMatch({ ...filter, kind, code }, name))
    })),
    more && h('p', { class: 'more' }, `These are the ${mostGroups} largest groups.`))
}

/**
 * Lists the most frequent messages, each with a process that has it. Numbers are ignored, because
 * they are usually IDs or times.
 * @param {Group} group
 */
function messages({ failures, count: total }) {
  /** @type {Map<string, Failure[]>} */
  const similar = new Map()
  for (const cause of failures) {
    const pattern = cause.message.replace(/\d+/g, '0')
    similar.set(pattern, [...similar.get(pattern) ?? [], cause])
  }
  const sorted = [...similar.values()].sort((a, b) => b.length - a.length)
  const sample = failures.length < total ? ` of the newest ${number(failures.length)}` : ''
  return [
    sorted.slice(0, mostMessages).map(([{ id, message }, ...others]) => h('p', { class: 'detail' },
      short(message, 160), ' ', h('small', {}, processLink(id), others.length > 0 && ` and ${number(others.length)} similar${sample}`))),
    sorted.length > mostMessages && h('p', {}, h('small', {}, `and ${count(sorted.length - mostMessages, 'other message')}`)),
  ]
}
