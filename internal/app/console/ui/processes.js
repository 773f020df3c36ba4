// Processes by filter and in an order, a page at a time.

import { read } from './api.js'
import { aroundKind } from './around.js'
import { allThatMatch } from './bulks.js'
import { may } from './caller.js'
import { changed, h, pager } from './dom.js'
import { queryForm, queryOf, withDefaultRoots } from './query.js'
import { rows } from './rows.js'
import { short } from './text.js'
import { count } from './words.js'

export const title = (params) => params.get('kind') ? `Jobs: ${short(params.get('kind'))}` : 'Jobs'
export const every = 5000
export const filterForm = queryForm

const pageSize = 100

export async function load(params) {
  const query = queryOf(withDefaultRoots(params))
  const { kind } = query.filter
  const [page, work, all] = await Promise.all([
    search(query, params.get('page') ?? ''), read('WorkCounts'),
    query.filter.roots && read('SearchProcesses', { query: { ...query, filter: { ...query.filter, roots: false } }, page: { size: 1 } }),
  ])
  return { ...page, children: all ? all.total - page.total : 0, query, kinds: work.counts.map(({ kind }) => kind), around: kind && await aroundKind(kind, page.records) }
}

async function search(query, token) {
  try {
    return await read('SearchProcesses', { query, page: { size: pageSize, token } })
  } catch (error) {
    // The address may have the page of another order.
    if (!token || error.code !== 'InvalidArgument') throw error
    return { ...await search(query, ''), restarted: true }
  }
}

export function show({ records, total, children, next_page_token: next, restarted, query, kinds, around }, params) {
  return [
    h('section', { class: 'lead short inline' }, h('h1', {}, title(params)),
      query.filter.kind && h('p', {}, h('a', { href: `activity?kind=${encodeURIComponent(query.filter.kind)}` }, 'Throughput and latency'))),
    queryForm(params, kinds),
    around && h('div', { class: 'compact', 'data-key': 'around' }, around),
    h('div', { class: 'actions matching', 'data-key': 'matching' },
      h('h2', {}, totalTold(total), children > 0 && h('a', { href: changed(params, { roots: '0', page: null }) }, `Include ${count(children, 'child', 'children')}`)),
      total > 0 && (query.needs_look ? repairHint(params) : allThatMatch(query.filter))),
    restarted && h('p', { class: 'empty' }, 'The page token in the URL is invalid. Showing the first page.'),
    records.length > 0 ? rows(records, query.order) : total > 0 && h('p', { class: 'empty' }, 'No more results.'),
    pager(params, next, pageSize),
  ]
}

const totalTold = (total) => total ? count(total, 'job matches', 'jobs match') : 'No job matches'

// spoken is what a screen reader hears after a change of the filter.
export const spoken = ({ total }) => totalTold(total)

// A bulk cannot select what needs a look, so it would change other processes than those shown.
const repairHint = (params) => may('StartBulk') && h('span', {}, 'To start a bulk operation, list ', h('a', { href: changed(params, { look: null, page: null, status: 'failed' }) }, 'all failed jobs'), '.')
