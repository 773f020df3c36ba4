// The first page: what needs a person, then how much work there is, then the nodes.

import { allCharts, loadActivity } from './activity.js'
import { call, now, read } from './api.js'
import { aroundAll } from './around.js'
import { h } from './dom.js'
import { kindAddress } from './links.js'
import { findings, nodeLine, nodesTold } from './nodes.js'
import { rows } from './rows.js'
import { short } from './text.js'
import { count, list, number, span } from './words.js'
import { mostKinds, noWorker, unserved } from './workers.js'

export const title = () => 'Overview'
export const every = 3000

const shown = 8
const dayMs = 86_400_000

export async function load() {
  const [cluster, rest] = await Promise.allSettled([call('ClusterStatus'), Promise.all([
    read('WorkCounts'),
    read('SearchProcesses', { query: { filter: { status: 'any' }, needs_look: true }, page: { size: shown } }),
    read('SearchProcesses', { query: { filter: { status: 'failed', roots: true, ended_since_ms: Math.floor(now()) - dayMs }, order: 'ended' }, page: { size: 2 * shown } }),
    aroundAll(),
    loadActivity(),
    unserved(),
  ])])
  if (cluster.status === 'rejected') throw cluster.reason
  if (!rest.value) return { cluster: cluster.value, failed: rest.reason }
  const [work, look, failures, around, activity, alone] = rest.value
  const recent = failures.records.filter(({ id }) => !look.records.some((listed) => listed.id === id)).slice(0, shown)
  return { cluster: cluster.value, work: work.counts.map((kind) => ({ ...kind, unserved: alone.has(kind.kind) })), look, recent, around, activity }
}

// Work that is ready for so long is overdue.
const overdueMs = 600_000

const overdue = (kind) => kind.ready > 0 && now() - kind.oldest_ready_ms > overdueMs

export function show({ cluster, work, look, recent, around, activity, failed }, params) {
  const told = nodesTold(cluster)
  const found = (cluster.findings ?? []).filter(({ severity, check }) => severity !== 'notice' && check !== 'leader') // the first sentence tells of the leader
  const budgets = (cluster.findings ?? []).filter(({ check }) => check === 'budget')
  const questions = work?.reduce((sum, kind) => sum + (kind.questions ?? 0), 0)
  return [
    h('section', { class: 'lead' },
      headline(cluster, look, told, found, budgets, work?.filter((kind) => overdue(kind) || kind.unserved && kind.ready > 0) ?? [], questions),
      questions > 0 && h('p', { 'data-key': 'questions' }, h('a', { href: 'inbox' }, `${count(questions, 'question is', 'questions are')} waiting for a person`), '.'),
      h('p', {}, told.text)),
    failed && cluster.leader && h('p', { class: 'empty' }, failed.message),
    found.length > 0 && h('section', { 'data-key': 'found' }, h('h2', {}, 'Cluster health'), findings(found)),
    budgets.length > 0 && h('section', { 'data-key': 'budgets' }, h('h2', {}, 'Exhausted budgets'), findings(budgets)),
    look?.total > 0 && h('section', { 'data-key': 'look' },
      h('h2', { class: 'linked' }, 'Needs attention', h('a', { href: 'failures' }, 'Failures by cause')),
      rows(look.records),
      look.total > look.records.length && h('p', { class: 'more' }, h('a', { href: 'processes?look=1' }, `and ${number(look.total - look.records.length)} more`))),
    recent?.length > 0 && h('section', { 'data-key': 'recent' },
      h('h2', { class: 'linked' }, 'Recently failed', h('a', { href: 'processes?status=failed&time=ended&last=24h&order=ended' }, 'All of the last 24 hours')),
      rows(recent, 'ended')),
    around,
    work && h('section', { 'data-key': 'work' }, h('h2', {}, 'Queues'), workTable(work, params)),
    activity && allCharts(activity),
    h('section', { 'data-key': 'nodes' },
      h('h2', {}, 'Nodes'),
      h('ul', { class: 'nodes' }, cluster.members.map((member) => nodeLine(member, cluster)))),
  ]
}

function headline(cluster, look, told, found, budgets, late, questions) {
  if (!cluster.leader) return h('h1', {}, h('em', {}, 'No leader.'), ' Writes are unavailable until a quorum of nodes is up.')
  if (look?.total > 0) {
    return h('h1', {}, h('em', {}, count(look.total, 'job')), look.total === 1 ? ' needs attention.' : ' need attention.')
  }
  if (told.trouble) return h('h1', {}, h('em', {}, told.trouble))
  if (late.length > 0) return h('h1', {}, h('em', {}, late.length > 3 ? count(late.length, 'kind') : list(late.map((kind) => short(kind.kind)))), late.length > 1 ? ' are waiting for workers.' : ' is waiting for workers.')
  if (found.length > 0) return h('h1', {}, h('em', {}, 'The cluster'), ' needs attention.')
  if (budgets.length > 0) return h('h1', {}, h('em', {}, 'Jobs'), ' are waiting for a larger budget.')
  if (questions > 0) return h('h1', {}, 'Jobs are waiting for answers.')
  return h('h1', {}, look ? 'Nothing needs attention.' : 'The cluster is up.')
}

const shownKinds = 20

function workTable(all, params) {
  const work = params.get('kinds') ? all : largest(all)
  if (work.length === 0) {
    return h('p', { class: 'empty' }, 'All queues are empty. ', h('a', { href: 'processes?status=any' }, 'Finished jobs'), ' are retained until they are pruned.')
  }
  const cut = all.length === mostKinds
  const most = Math.max(...work.map(total))
  return [h('table', { class: 'work', 'aria-label': 'Queues by kind' },
    h('thead', {}, h('tr', {},
      h('th', { scope: 'col' }, 'Kind'),
      h('td', {}),
      h('th', { scope: 'col' }, h('i', { class: 'running' }), 'Running'),
      h('th', { scope: 'col' }, h('i', { class: 'ready' }), 'Queued'),
      h('th', { scope: 'col' }, h('i', { class: 'waiting' }), 'Waiting'),
      h('th', { scope: 'col' }, 'Failing'))),
    h('tbody', {}, work.map((kind) => h('tr', { 'data-key': kind.kind, 'data-row': true },
      h('th', { scope: 'row' }, h('a', { href: kindAddress(kind.kind) }, short(kind.kind, 30))),
      h('td', { class: 'bar' }, bar(kind, most), kind.unserved && h('small', {}, h('a', { href: 'workers', class: 'alarm' }, noWorker))),
      h('td', { 'data-name': 'running' }, number(kind.running)),
      h('td', { 'data-name': 'queued' }, number(kind.ready), overdue(kind) && h('small', { class: 'alarm' }, `for ${span(now() - kind.oldest_ready_ms)}`)),
      h('td', { 'data-name': 'waiting' }, number(kind.waiting), kind.held_back > 0 && h('small', {}, h('a', { href: `processes?kind=${encodeURIComponent(kind.kind)}` }, `${number(kind.held_back)} throttled`)),
        kind.questions > 0 && h('small', {}, h('a', { href: `inbox?kind=${encodeURIComponent(kind.kind)}` }, count(kind.questions, 'question')))),
      h('td', { 'data-name': 'failing', class: kind.failing ? 'alarm' : undefined }, number(kind.failing)))))),
  work.length < all.length && h('p', { class: 'more' }, h('a', { href: './?kinds=all' }, `${cut ? 'The first' : 'All'} ${number(all.length)} kinds`)),
  cut && h('p', { class: 'more' }, `Only the first ${number(mostKinds)} kinds by name are counted. To see another, `, h('a', { href: 'processes' }, 'filter jobs'), ' by its kind.')]
}

const total = (kind) => kind.ready + kind.running + kind.waiting

// largest returns the kinds with most to do, and those that fail or have no worker, in their order.
function largest(all) {
  const chosen = new Set([...all].sort((a, b) => (b.failing > 0 || b.unserved) - (a.failing > 0 || a.unserved) || total(b) - total(a)).slice(0, shownKinds))
  return all.filter((kind) => chosen.has(kind))
}

function bar(kind, most) {
  return h('div', { style: { width: `${Math.max(100 * total(kind) / most, 1)}%` }, 'aria-hidden': 'true' },
    ['running', 'ready', 'waiting'].map((part) => kind[part] > 0 && h('i', { class: part, style: { 'flex-grow': String(kind[part]) } })))
}
