// Processes as rows of a list, and links to them.

import { now } from './api.js'
import { h, narrow, table } from './dom.js'
import { short, visible } from './text.js'
import { treeUsage } from './usage.js'
import { ago, attempts, descendantsTold, elapsed, failing, number, told } from './words.js'

export const processAddress = (id) => `process?id=${encodeURIComponent(id)}`

export const processLink = (id) => h('a', { href: processAddress(id) }, short(id))

export const kindAddress = (kind) => `processes?status=any&kind=${encodeURIComponent(kind)}`

const submitted = (record) => ago(record.past_lives?.at(-1).continued_at_ms ?? record.created_at_ms, now())

const finished = (record) => record.ended_at_ms ? ago(record.ended_at_ms, now()) : 'unfinished'

// ranFor is the time from the first start to the finish, or to now.
export function ranFor(record) {
  const started = record.first_started?.started_at_ms ?? record.runs?.past_leases?.[0]?.claimed_at_ms
  if (!started) return record.runs?.attempts ? '' : 'not started'
  return elapsed(Math.max(0, (record.ended_at_ms || now()) - Math.max(started, record.created_at_ms)))
}

const family = ({ parent, provenance, descendants }) => [
  parent && `child of ${short(provenance.caused_by.process_id)}`, descendants && `descendants: ${descendantsTold(descendants)}`,
].filter(Boolean).join('; ')

const phases = { running: 'Running', queued: 'Queued', waiting: 'Waiting' }
const ends = { completed: 'Completed', failed: 'Failed', cancelled: 'Cancelled', abandoned: 'Abandoned' }

const styles = { Failed: 'alarm', Retrying: 'alarm', Running: 'held' }

// stateName is one word. A leader of 0.3.0 serves no view, and so no phase.
function stateName(record) {
  const { status, view } = record
  if (status.state !== 'running') return ends[status.state] ?? status.state
  const { attempt, step } = failing(record)
  if (record.runs?.cancellation) return 'Canceling'
  if (attempt || step) return 'Retrying'
  if (view?.waits?.some((wait) => wait.type === 'limit') && !view.holder) return 'Throttled'
  return phases[view?.phase] ?? 'Unfinished'
}

// details says what the state does not.
function details(record) {
  const { state } = record.status
  const text = state === 'running' ? told(record, now()) : told(record, now()).slice(state.length + ': '.length)
  return [text, family(record), treeUsage(record) && `used ${treeUsage(record)}`].filter(Boolean).join('; ')
}

export function rows(records, order = 'newest') {
  const columns = [['ID', 'id'], ['State', 'state'], ['Kind', 'kind'], ['Details', 'told'], ['Attempts', 'attempts'], ['Duration', 'lasted'], [order === 'ended' ? 'Finished' : 'Submitted', 'when']]
  return table({ class: 'list processes', 'data-key': 'rows', 'aria-label': 'Jobs' }, columns, records.map((record) => {
    const state = stateName(record)
    return h('tr', { 'data-key': record.id, 'data-row': true },
      h('th', { scope: 'row', class: 'id' }, h('a', { href: processAddress(record.id), title: visible(record.id) }, h('b', {}, short(record.id, narrow.matches ? 28 : 34)))),
      h('td', { class: `state ${styles[state] ?? ''}` }, h('span', { 'aria-hidden': 'true' }, stateMark(record)), state),
      h('td', { class: 'kind' }, short(record.identity.kind)),
      h('td', { class: 'told', title: visible(short(details(record), 500)) }, details(record)),
      h('td', { class: 'attempts' }, attempts(record) > 0 && number(attempts(record))),
      h('td', { class: 'lasted' }, record.runs?.attempts > 0 || record.first_started ? ranFor(record) : ''),
      h('td', { class: 'when' }, (order === 'ended' ? finished : submitted)(record)))
  }))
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
