// The workers that the leader knows, the kinds that none of them has asked for, and the handler versions in use.

import { optional, read, readKept } from './api.js'
import { h, narrow, table } from './dom.js'
import { kindAddress } from './links.js'
import { short, visible } from './text.js'
import { ago, count, number } from './words.js'

export const title = () => 'Workers'
export const every = 3000

export const noWorker = 'no worker has asked for this kind'

// mostKinds is where WorkCounts and the list of unserved kinds end.
export const mostKinds = 1000

const mostWorkers = 500

// unserved returns the kinds without a worker, among all kinds if none is given.
export async function unserved(kind = '') {
  const list = await optional(readKept('ListWorkers', { kind, limit: 1 }))
  return new Set(list?.unserved?.map((counts) => counts.kind))
}

export const load = (params) => read('ListWorkers', { kind: params.get('kind') ?? '', limit: mostWorkers })

export function show({ workers, total, complete, unserved: kinds = [], unmatched = [], handler_versions: versions = [] }, params) {
  const kind = params.get('kind')
  const stranded = versions.filter((counts) => counts.needs_newer_worker)
  return [
    h('section', { class: 'lead short' }, h('h1', {}, kind ? `Workers: ${short(kind)}` : 'Workers'),
      !complete && h('p', {}, 'The list may be incomplete: a new leader needs 90 seconds to hear from all workers, and longer for busy ones that send no reports.')),
    kinds.length > 0 && h('section', { 'data-key': 'unserved' }, h('h2', {}, 'Kinds without a worker'),
      h('ul', { class: 'around' }, kinds.map(({ kind, ready, waiting }) => h('li', { 'data-key': kind, 'data-row': true },
        h('p', {}, h('a', { href: kindAddress(kind) }, short(kind)), ': ', h('em', {}, noWorker), `. ${number(ready)} queued, ${number(waiting)} waiting.`)))),
      kinds.length === mostKinds && h('p', { class: 'more' }, `Only the first ${number(mostKinds)} are shown.`)),
    stranded.length + unmatched.length > 0 && h('section', { 'data-key': 'unmatched' }, h('h2', {}, 'Jobs that need a newer worker'),
      h('ul', { class: 'around' },
        stranded.map((counts) => h('li', { 'data-key': `${versionText(counts)} ${counts.kind}`, 'data-row': true },
          h('p', {}, h('a', { href: versionAddress(counts) }, short(counts.kind)), `: no worker is new enough for ${count(counts.unfinished, 'job')} of version ${versionText(counts)}.`))),
        unmatched.map(({ kind, ready }) => h('li', { 'data-key': `library ${kind}`, 'data-row': true },
          h('p', {}, h('a', { href: kindAddress(kind) }, short(kind)), `: no worker has the client library for ${count(ready, 'queued job')}.`))))),
    workers?.length > 0 ? h('section', { 'data-key': 'workers' }, h('h2', {}, tally(workers)),
      table({ class: 'list workers', 'aria-label': 'Workers' }, columns, workers.map(row))) : h('p', { class: 'empty' }, 'No workers are known.'),
    total > workers?.length && h('p', { class: 'more' }, `Showing ${number(workers.length)} of ${count(total, 'worker')}. Choose a kind, or run `, h('code', {}, 'holdfast worker list'), '.'),
    versions.length > 0 && h('section', { 'data-key': 'versions' }, h('h2', {}, 'Handler versions'),
      h('div', { class: 'numbers versions', role: 'region', 'aria-label': 'Table of handler versions', tabindex: 0 },
        table({ 'aria-label': 'Handler versions' }, versionColumns, versions.map(versionRow))),
      h('p', { class: 'more' }, 'These kinds no longer need the code for any other version. An unsuccessful job needs its version only if it is continued.'),
      versions.length >= mostKinds && h('p', { class: 'more' }, 'Only the first kinds are shown. Choose a kind.')),
  ]
}

const versionColumns = [['Kind'], ['Version'], ['Unfinished'], ['Unsuccessful'], ['Workers']]

const versionText = ({ version, workflow }) => workflow ? `${version} (workflow)` : String(version)

const versionAddress = ({ kind, version }) => `processes?kind=${encodeURIComponent(kind)}&version=${version}`

function versionRow(counts) {
  const { kind, unfinished, unsuccessful, workers, needs_newer_worker: stranded } = counts
  const jobs = (n, status) => n > 0 ? h('a', { href: `${versionAddress(counts)}&status=${status}` }, number(n)) : '0'
  return h('tr', { 'data-key': `${versionText(counts)} ${kind}`, 'data-row': true },
    h('th', { scope: 'row' }, h('a', { href: `workers?kind=${encodeURIComponent(kind)}`, title: visible(kind) }, short(kind, narrow.matches ? 12 : 34))),
    h('td', {}, versionText(counts)),
    h('td', {}, jobs(unfinished, 'running')),
    // No status selects just the unsuccessful jobs. This order shows the finished ones first.
    h('td', {}, jobs(unsuccessful, 'any&order=ended')),
    h('td', { class: stranded && 'alarm' }, number(workers)))
}

// declared is what follows a kind in a worker's row, such as " (v2)".
function declared({ handler_versions: all = [], workflows = [] }, kind) {
  const versions = all.filter((handler) => handler.kind === kind).map(({ version }) => `v${version}`)
  versions.push(...workflows.filter((handler) => handler.kind === kind).map(({ version }) => `workflow v${version}`))
  return versions.length > 0 && ` (${versions.join(', ')})`
}

const columns = [['Name', 'id'], ['State', 'state'], ['Kinds', 'told'], ['Slots in use', 'slots'], ['Host', 'host'], ['Client version', 'version'], ['Last contact', 'when']]

// A worker with a free slot polls again at once, and any worker reports every 15 seconds.
const betweenPollsMs = 3000
const betweenReportsMs = 35_000

// stateOf infers whether a worker is there. One that exits or is killed says no goodbye, but its poll ends.
function stateOf({ slots, running, hung, last_contact_ms: silent, last_poll_ms: polled }) {
  if (silent === undefined) return 'Unknown'
  const alive = running > 0 ? 'Busy' : 'Idle'
  if (polled < betweenPollsMs) return alive
  // A new leader has seen no poll of a busy worker. One that sends no reports is heard only when it renews a lease.
  if (polled === undefined) return silent < (slots ? betweenReportsMs : 70_000) ? alive : 'Disconnected'
  if (silent >= betweenReportsMs) return 'Disconnected'
  if (hung > 0) return 'Busy'
  // A worker that is shutting down has stopped polling, and still renews its leases.
  return running === 0 || running < slots && silent >= polled ? 'Disconnected' : 'Busy'
}

function tally(workers) {
  const gone = workers.filter((worker) => stateOf(worker) === 'Disconnected').length
  return gone > 0 ? `${number(workers.length - gone)} connected, ${number(gone)} disconnected` : count(workers.length, 'worker')
}

const marks = { Busy: 'leads', Idle: 'running' }

function row(worker) {
  const { name, host, pid, version, slots, running, hung, kinds = [], all_kinds: all, last_contact_ms: silent } = worker
  const state = stateOf(worker)
  const gone = state === 'Disconnected'
  const used = slots ? `${number(Math.min(running, slots))} of ${number(slots)}` : number(running)
  return h('tr', { 'data-key': `${name} ${host} ${pid}`, 'data-row': true, class: gone && 'gone' },
    h('th', { scope: 'row', class: 'id' }, h('a', { href: `processes?owner=${encodeURIComponent(name)}`, title: visible(name) }, short(name, narrow.matches ? 28 : 34))),
    h('td', { class: 'state' },
      h('svg', { class: `mark ${marks[state] ?? ''}`, viewBox: '0 0 16 16', 'aria-hidden': 'true' }, gone ? h('path', { d: 'M3.5 8h9' }) : h('circle', { cx: 8, cy: 8, r: 4.5 })), state),
    h('td', { class: 'told' }, all ? 'all' : kinds.flatMap((kind, i) => [i > 0 && ', ', h('a', { href: `workers?kind=${encodeURIComponent(kind)}` }, short(kind)), declared(worker, kind)]),
      worker.awaits_format && h('p', { class: 'alarm' }, 'No plain jobs until the storage format is raised: upgrade the nodes, then the format, then the workers'),
      worker.language && h('p', {}, `Plain jobs record turns (${short(worker.language)})`),
      hung > 0 && h('p', { class: 'alarm' }, `${count(hung, 'hung handler')}: read its log, and restart it`)),
    h('td', { class: 'slots' }, gone ? running > 0 && `holds ${number(running)}` : used),
    h('td', { class: 'host' }, host ? short(host) : 'unknown'),
    h('td', { class: 'version' }, version ? short(version) : 'unknown'),
    h('td', { class: 'when' }, silent === undefined ? 'unknown' : ago(0, silent)))
}
