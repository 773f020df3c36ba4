// Processes and the entries of their journals as rows of a list.

import { now } from './api.js'
import { announce } from './app.js'
import { h, narrow, table } from './dom.js'
import { keysOf, processAddress, processLink, tags } from './links.js'
import { json, short, visible } from './text.js'
import { treeUsage } from './usage.js'
import { ago, dayAndClock, descendantsTold, elapsed, failure, number, told } from './words.js'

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

const phases = { running: 'Running', queued: 'Queued', waiting: 'Waiting', backing_off: 'Retrying' }
const ends = { completed: 'Completed', failed: 'Failed', cancelled: 'Cancelled', abandoned: 'Abandoned' }

const styles = { Failed: 'alarm', Retrying: 'alarm', Blocked: 'alarm', Running: 'held' }

// stateName is one word.
function stateName(record) {
  const { status, view } = record
  if (status.state !== 'running') return ends[status.state] ?? status.state
  if (record.runs?.cancellation) return 'Canceling'
  if (view.blocked) return 'Blocked'
  if (view.failing) return 'Retrying'
  if (view.waits?.some((wait) => wait.type === 'limit') && !view.holder) return 'Throttled'
  return phases[view.phase] ?? 'Unfinished'
}

// details says what the state does not.
function details(record) {
  const { state } = record.status
  const text = state === 'running' ? told(record, now()) : told(record, now()).slice(state.length + ': '.length)
  return [text, family(record), treeUsage(record) && `used ${treeUsage(record)}`].filter(Boolean).join('; ')
}

// blockage says that the failing holder of a serial key keeps other jobs from running.
export function blockage({ view, serial, serial_wait: wait }) {
  const text = view.blocked ? ['Blocked by ', processLink(wait.holder), ', which is failing']
    : view.blocking && ['Blocks ', h('a', { href: `processes?key=${encodeURIComponent(serial.key)}` }, 'the jobs queued behind it')]
  return text && h('p', { class: 'blockage' }, h('span', { class: 'alarm' }, text))
}

export function rows(records, order = 'newest') {
  const columns = [['ID', 'id'], ['State', 'state'], ['Kind', 'kind'], ['Details', 'told'], ['Attempts', 'attempts'], ['Duration', 'lasted'], [order === 'ended' ? 'Finished' : 'Submitted', 'when']]
  return table({ class: 'list processes', 'data-key': 'rows', 'aria-label': 'Jobs' }, columns, records.map((record) => {
    const state = stateName(record)
    return h('tr', { 'data-key': record.id, 'data-row': true },
      h('th', { scope: 'row', class: 'id' }, h('a', { href: processAddress(record.id), title: visible(record.id) }, h('b', {}, short(record.id, narrow.matches ? 28 : 34))),
        h('p', { class: 'tags' }, tags(keysOf(record), record.policy?.labels))),
      h('td', { class: `state ${styles[state] ?? ''}` }, h('span', { 'aria-hidden': 'true' }, stateMark(record)), state),
      h('td', { class: 'kind' }, short(record.identity.kind)),
      h('td', { class: 'told', title: visible(short(details(record), 500)) }, details(record), blockage(record)),
      h('td', { class: 'attempts' }, record.view.attempts > 0 && number(record.view.attempts)),
      h('td', { class: 'lasted' }, record.runs?.attempts > 0 || record.first_started ? ranFor(record) : ''),
      h('td', { class: 'when' }, (order === 'ended' ? finished : submitted)(record)))
  }))
}

const shapes = {
  running: [['circle', { cx: 8, cy: 8, r: 4.5 }]],
  lock: [['path', { d: 'M3.5 7.5h9v6h-9zM5.5 7.5V5a2.5 2.5 0 0 1 5 0v2.5' }]],
  completed: [['path', { d: 'M3 8.5l3.2 3.2L13 5' }]],
  failed: [['path', { d: 'M4 4l8 8M12 4l-8 8' }]],
  cancelled: [['path', { d: 'M3.5 8h9' }]],
  abandoned: [['path', { d: 'M3.5 8h9' }]],
}

const names = { running: 'unfinished', completed: 'completed', failed: 'failed', cancelled: 'cancelled', abandoned: 'abandoned' }

export const mark = (state, failing) => h('svg', { class: `mark ${state}${failing ? ' failing' : ''}`, viewBox: '0 0 16 16', role: 'img', 'aria-label': names[state] ?? state },
  (shapes[state] ?? []).map(([tag, props]) => h(tag, props)))

export const stateMark = (record) => mark(record.status.state, record.view?.failing)

// lineTold puts an entry of the journal into words. The node has parsed it: see journal.Line.
// shown is the element for its value.
export function lineTold({ kind, name, error, attempts, due_ms: due, question, ordinal, child }, value, shown) {
  const named = name ? h('b', {}, short(name, 96)) : ''
  const why = error && failure(error)
  // Question numbers have 64 bits, which only json keeps whole.
  const asked = name ? ['Question ', named] : `Question ${json(question)}`
  switch (kind) {
    case 'result': return { text: ['Step ', named, ' completed'], detail: shown }
    case 'retry': return error
      ? { mark: 'alarm', text: ['Step ', named, ` failed on attempt ${attempts ?? 1}, next attempt at ${dayAndClock(due, now())}`], detail: why }
      : { text: ['Step ', named, ' snoozed'], detail: `until ${dayAndClock(due, now())}` }
    case 'failure': return { mark: 'alarm', text: child ? ['Child ', named, ' did not succeed: ', processLink(child)] : ['Step ', named, ' failed permanently'], detail: why }
    case 'spawn': return { text: ['Spawned ', named, ' as ', processLink(child ?? '')] }
    case 'joined': return { text: ['Finished waiting for ', named], detail: shown }
    case 'selected': return { text: ['Selected ', named] }
    case 'interrupted': return { text: [named, ' was interrupted'], detail: why }
    case 'released': return { text: ['Step ', named, ' ran without an outcome'] }
    case 'timer': return { text: name ? ['Timer ', named, ' started'] : 'Sleep started', detail: `until ${dayAndClock(due, now())}` }
    case 'fired': return { text: ['Timer ', named, ' fired'] }
    case 'canceled': return { text: 'The job received its cancellation', detail: shown }
    case 'continued': return { text: 'The job was continued' }
    case 'listen': return { text: [named, ' started waiting for a signal'] }
    case 'signal': return { text: ['Signal ', named], detail: shown }
    case 'received': return { text: [named, ` consumed signal ${ordinal}`] }
    case 'question': return { text: [asked, ' opened'], detail: `number ${json(question)}` }
    case 'sent': return { text: [asked, ' sent'], detail: due && `open until ${dayAndClock(due, now())}` }
    case 'answer': return { text: [asked, ' answered'], detail: shown }
    case 'answered': return { text: [asked, ' consumed its answer'] }
    case 'closed': return { text: [asked, ' closed without an answer'] }
    case 'expired': return { mark: 'alarm', text: [asked, ' expired'], detail: why }
    case 'child': return { text: [processLink(name), ' finished'], detail: why || shown }
    case 'version': return { text: ['Version ', named, ` is ${value?.text}`] }
    case 'skipped': return { mark: 'alarm', text: question ? `The answer to question ${json(question)} was skipped` : ['Signal ', named, ' was skipped'], detail: why }
    case 'warning': return { mark: 'alarm', text: 'Warning', detail: why }
    default: return { text: [`Entry of kind ${short(kind)} `, named], detail: why || shown }
  }
}

// copy has the text itself, where a selection would have its signs. A page without TLS has
// no navigator.clipboard.
async function copy(text, button) {
  const put = (event) => {
    event.clipboardData.setData('text/plain', text)
    event.preventDefault()
  }
  document.addEventListener('copy', put)
  const copied = document.execCommand('copy') || await navigator.clipboard?.writeText(text).then(() => true, () => false)
  document.removeEventListener('copy', put)
  button.textContent = copied ? 'Copied' : 'Copy blocked by the browser'
  announce(button.textContent)
}

export const copyButton = (id) => h('button', { type: 'button', class: 'quiet', onclick: (event) => copy(id, event.currentTarget) }, 'Copy ID')
