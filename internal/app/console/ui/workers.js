// The workers that the leader knows, and the kinds that none of them has asked for.

import { optional, read, readKept } from './api.js'
import { fact, h } from './dom.js'
import { kindAddress } from './rows.js'
import { short } from './text.js'
import { ago, count, number } from './words.js'

export const title = () => 'Workers'
export const every = 3000

export const noWorker = 'no worker has asked for this kind'

// mostKinds is where WorkCounts and the list of unserved kinds end.
export const mostKinds = 1000

const mostWorkers = 200

// unserved returns the kinds without a worker, among all kinds if none is given.
export async function unserved(kind = '') {
  const list = await optional(readKept('ListWorkers', { kind, limit: 1 }))
  return new Set(list?.unserved?.map((counts) => counts.kind))
}

export const load = (params) => read('ListWorkers', { kind: params.get('kind') ?? '', limit: mostWorkers })

export function show({ workers, total, complete, unserved: kinds = [], unmatched = [] }, params) {
  const kind = params.get('kind')
  return [
    h('section', { class: 'lead short' }, h('h1', {}, kind ? `Workers: ${short(kind)}` : 'Workers'),
      !complete && h('p', {}, 'The list may be incomplete: a new leader needs 90 seconds to hear from all workers, and longer for older ones that are busy.')),
    kinds.length > 0 && h('section', { 'data-key': 'unserved' }, h('h2', {}, 'Kinds without a worker'),
      h('ul', { class: 'around' }, kinds.map(({ kind, ready, waiting }) => h('li', { 'data-key': kind, 'data-row': true },
        h('p', {}, h('a', { href: kindAddress(kind) }, short(kind)), ': ', h('em', {}, noWorker), `. ${number(ready)} queued, ${number(waiting)} waiting.`)))),
      kinds.length === mostKinds && h('p', { class: 'more' }, `Only the first ${number(mostKinds)} are shown.`)),
    unmatched.length > 0 && h('section', { 'data-key': 'unmatched' }, h('h2', {}, 'Jobs that need a newer worker'),
      h('ul', { class: 'around' }, unmatched.map(({ kind, ready }) => h('li', { 'data-key': kind, 'data-row': true },
        h('p', {}, h('a', { href: kindAddress(kind) }, short(kind)), `: no worker has the handler version or client library for ${count(ready, 'queued job')}.`))))),
    workers?.length > 0 ? h('section', { class: 'cards', 'data-key': 'workers' }, workers.map(card)) : h('p', { class: 'empty' }, 'No workers are known.'),
    total > workers?.length && h('p', { class: 'more' }, `Showing ${number(workers.length)} of ${count(total, 'worker')}. Choose a kind, or run `, h('code', {}, 'holdfast worker list'), '.'),
  ]
}

function card({ name, host, version, slots, running, hung, kinds = [], all_kinds: all, last_contact_ms: silent }, i) {
  return h('article', { 'data-key': `${i} ${name}`, 'data-row': true },
    h('h2', {}, short(name)),
    h('dl', {},
      fact('Host', host ? short(host) : 'unknown'),
      fact('Kinds', all ? 'all' : kinds.flatMap((kind, i) => [i > 0 && ', ', h('a', { href: `workers?kind=${encodeURIComponent(kind)}` }, short(kind))])),
      fact('Client version', version ? short(version) : 'unknown'),
      fact('Slots in use', slots ? `${number(Math.min(running, slots))} of ${number(slots)}` : number(running)),
      hung > 0 && fact('Hung handlers', `${number(hung)}: read its log, and restart it`),
      fact('Last contact', silent === undefined ? 'before the election' : ago(0, silent))))
}
