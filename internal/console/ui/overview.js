// The first page: what needs a person, then how much work there is, then the nodes.

import { call, now, read } from './api.js'
import { h } from './dom.js'
import { findings, nodeLine, nodesTold } from './nodes.js'
import { find, rows } from './processes.js'
import { count, list, number, span } from './words.js'

export const title = () => 'Overview'
export const every = 3000

const shown = 8

export async function load() {
  const [cluster, work] = await Promise.allSettled([call('ClusterStatus'), read('WorkCounts')])
  if (cluster.status === 'rejected') throw cluster.reason
  if (!work.value) return { cluster: cluster.value, failed: work.reason }
  return { cluster: cluster.value, work: work.value.counts, look: await needingLook() }
}

const day = 86_400_000

// To look at all processes takes a while where there are many, so what was found is
// kept for some seconds.
let found = { until: 0 }

// needingLook finds what failed for good today, and then what does not get on.
async function needingLook() {
  if (Date.now() > found.until) {
    const began = Date.now()
    const [exhausted, stuck] = await Promise.all([
      find({ status: 'failed', ended_since_ms: Math.floor(now()) - day }, most), find({ stuck: true }, most),
    ])
    exhausted.records.sort((a, b) => b.updated_at_ms - a.updated_at_ms)
    found = { until: Date.now() + 20 * (Date.now() - began), records: [...exhausted.records, ...stuck.records] }
  }
  return found.records
}

// most is how many of each are looked for.
const most = 500

// Work that is ready for so long is overdue.
const overdueMs = 600_000

const overdue = (kind) => kind.ready > 0 && now() - kind.oldest_ready_ms > overdueMs

export function show({ cluster, work, look, failed }, params) {
  const told = nodesTold(cluster)
  const found = (cluster.findings ?? []).filter(({ severity, check }) => severity !== 'notice' && check !== 'leader') // the first sentence tells of the leader
  const pauses = (cluster.findings ?? []).filter(({ check }) => check === 'pause')
  return [
    h('section', { class: 'lead' },
      headline(cluster, look, told, found, work?.filter(overdue) ?? []),
      h('p', {}, told.text)),
    failed && cluster.leader && h('p', { class: 'empty' }, failed.message),
    found.length > 0 && h('section', { 'aria-labelledby': 'found' }, h('h2', { id: 'found' }, 'The cluster'), findings(found)),
    look?.length > 0 && h('section', { 'aria-labelledby': 'look' },
      h('h2', { id: 'look' }, 'Needs a look'),
      rows(look.slice(0, shown)),
      look.length > shown && h('p', { class: 'empty more' }, `and ${number(look.length - shown)} more`)),
    pauses.length > 0 && h('section', { 'aria-labelledby': 'paused' }, h('h2', { id: 'paused' }, h('a', { href: 'limits' }, 'Paused')), findings(pauses)),
    work && h('section', { 'aria-labelledby': 'work' }, h('h2', { id: 'work' }, 'Work'), workTable(work, params)),
    h('section', { 'aria-labelledby': 'nodes' },
      h('h2', { id: 'nodes' }, 'Nodes'),
      h('ul', { class: 'nodes' }, cluster.members.map((member) => nodeLine(member, cluster)))),
  ]
}

function headline(cluster, look, told, found, late) {
  if (!cluster.leader) return h('h1', {}, h('em', {}, 'Nobody leads.'), ' Nothing can change until a majority of the nodes runs.')
  if (look?.length > 0) {
    return h('h1', {}, h('em', {}, count(look.length, 'process', 'processes')), look.length === 1 ? ' needs a look.' : ' need a look.')
  }
  if (told.trouble) return h('h1', {}, h('em', {}, told.trouble))
  if (late.length > 0) return h('h1', {}, h('em', {}, late.length > 3 ? count(late.length, 'kind') : list(late.map((kind) => kind.kind))), late.length > 1 ? ' wait for workers.' : ' waits for workers.')
  if (found.length > 0) return h('h1', {}, h('em', {}, 'The cluster'), ' needs a look.')
  return h('h1', {}, 'Nothing needs you.')
}

const shownKinds = 20

function workTable(all, params) {
  const work = params.get('kinds') ? all : largest(all)
  if (work.length === 0) {
    return h('p', { class: 'empty' }, 'There is no work. ', h('a', { href: 'processes?status=any' }, 'What has ended'), ' stays here until it is pruned.')
  }
  const most = Math.max(...work.map(total))
  return [h('table', { class: 'work' },
    h('thead', {}, h('tr', {},
      h('th', { scope: 'col' }, 'Kind'),
      h('td', {}),
      h('th', { scope: 'col' }, h('i', { class: 'running' }), 'Running'),
      h('th', { scope: 'col' }, h('i', { class: 'ready' }), 'Ready'),
      h('th', { scope: 'col' }, h('i', { class: 'waiting' }), 'Waiting'),
      h('th', { scope: 'col' }, 'Failing'))),
    h('tbody', {}, work.map((kind) => h('tr', { 'data-key': kind.kind, 'data-row': true },
      h('th', { scope: 'row' }, h('a', { href: `processes?kind=${encodeURIComponent(kind.kind)}` }, kind.kind)),
      h('td', { class: 'bar' }, bar(kind, most)),
      h('td', { 'data-name': 'running' }, number(kind.running)),
      h('td', { 'data-name': 'ready' }, number(kind.ready), overdue(kind) && h('small', { class: 'alarm' }, `for ${span(now() - kind.oldest_ready_ms)}`)),
      h('td', { 'data-name': 'waiting' }, number(kind.waiting), kind.held_back > 0 && h('small', {}, h('a', { href: 'limits' }, `${number(kind.held_back)} held back`))),
      h('td', { 'data-name': 'failing', class: kind.failing ? 'alarm' : undefined }, number(kind.failing)))))),
  work.length < all.length && h('p', { class: 'more' }, h('a', { href: './?kinds=all' }, `All ${number(all.length)} kinds`))]
}

const total = (kind) => kind.ready + kind.running + kind.waiting

// largest returns the kinds with most to do, and those that fail, in their order.
function largest(all) {
  const chosen = new Set([...all].sort((a, b) => (b.failing > 0) - (a.failing > 0) || total(b) - total(a)).slice(0, shownKinds))
  return all.filter((kind) => chosen.has(kind))
}

function bar(kind, most) {
  return h('div', { style: { width: `${Math.max(100 * total(kind) / most, 1)}%` }, 'aria-hidden': 'true' },
    ['running', 'ready', 'waiting'].map((part) => kind[part] > 0 && h('i', { class: part, style: { 'flex-grow': String(kind[part]) } })))
}
