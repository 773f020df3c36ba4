// Processes as rows of a list, and links to them.

import { now } from './api.js'
import { h } from './dom.js'
import { short } from './text.js'
import { treeUsage } from './usage.js'
import { ago, count, descendantsTold, elapsed, failing, told } from './words.js'

export const processAddress = (id) => `process?id=${encodeURIComponent(id)}`

export const processLink = (id) => h('a', { href: processAddress(id) }, short(id))

export const kindAddress = (kind) => `processes?status=any&kind=${encodeURIComponent(kind)}`

const submitted = (record) => ago(record.past_lives?.at(-1).continued_at_ms ?? record.created_at_ms, now())

const finished = (record) => record.ended_at_ms ? `finished ${ago(record.ended_at_ms, now())}` : 'unfinished'

// ranFor is the time from the first start to the finish, or to now.
export function ranFor(record) {
  const started = record.first_started?.started_at_ms ?? record.runs?.past_leases?.[0]?.claimed_at_ms
  if (!started) return record.runs?.attempts ? '' : 'not started'
  return elapsed(Math.max(0, (record.ended_at_ms || now()) - Math.max(started, record.created_at_ms)))
}

const family = ({ parent, provenance, descendants }) => [
  parent && `child of ${short(provenance.caused_by.process_id)}`, descendants && `descendants: ${descendantsTold(descendants)}`,
].filter(Boolean).join('; ')

export function rows(records, order = 'newest') {
  return h('ul', { class: 'processes', 'data-key': 'rows' }, records.map((record) => h('li', { 'data-key': record.id, 'data-row': true },
    h('a', { href: processAddress(record.id) },
      stateMark(record),
      h('b', {}, short(record.id, 36)),
      h('span', { class: 'kind' }, short(record.identity.kind)),
      h('span', { class: 'told' }, [told(record, now()), family(record), treeUsage(record) && `used ${treeUsage(record)}`].filter(Boolean).join('; ')),
      h('span', { class: 'effort' }, h('small', {}, ranFor(record)), h('small', {}, record.runs?.attempts > 0 && count(record.runs.attempts, 'attempt'))),
      h('small', {}, (order === 'ended' ? finished : submitted)(record))))))
}

const shapes = {
  running: [['circle', { cx: 8, cy: 8, r: 4.5 }]],
  completed: [['path', { d: 'M3 8.5l3.2 3.2L13 5' }]],
  failed: [['path', { d: 'M4 4l8 8M12 4l-8 8' }]],
  cancelled: [['path', { d: 'M3.5 8h9' }]],
  abandoned: [['path', { d: 'M3.5 8h9' }]],
}

const names = { running: 'unfinished', completed: 'completed', failed: 'failed', cancelled: 'cancelled', abandoned: 'abandoned' }

export function stateMark(record) {
  const state = record.status.state
  const { attempt, step } = state === 'running' ? failing(record) : {}
  return h('svg', { class: `mark ${state}${attempt || step ? ' failing' : ''}`, viewBox: '0 0 16 16', role: 'img', 'aria-label': names[state] ?? state },
    (shapes[state] ?? []).map(([tag, props]) => h(tag, props)))
}
