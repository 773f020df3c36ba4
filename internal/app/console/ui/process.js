// One process as a timeline, the newest on top. Its line is drawn through while
// somebody holds the process, and dotted while nobody does.

import { actionsOf } from './actions.js'
import { now, optional, read, readKept } from './api.js'
import { announce } from './app.js'
import { aroundProcess } from './around.js'
import { action } from './ask.js'
import { fact, h } from './dom.js'
import { kindAddress, processAddress, processLink, stateMark } from './rows.js'
import { json, short, spaced } from './text.js'
import { ago, author, awaited, canceling, clock, count, date, descendantsTold, failure, number, sentence, span, stepFailure, told } from './words.js'
import { noWorker, unserved } from './workers.js'

export const title = (params) => short(params.get('id') ?? 'Process')
export const every = 1000

const firstEvents = 200
// mostLeases is how many past leases a record lists.
const mostLeases = 8

// tail has the newest events of the process on the page, so that only those behind
// them are asked for.
let tail = {}

const withLines = (page) => page.events.map((event, i) => ({ ...event, line: page.lines[i] }))

async function newest(id, limit) {
  if (tail.id !== id || tail.limit !== limit) {
    const page = await read('RecentEvents', { process_id: id, limit, page: { size: limit } })
    tail = { id, limit, events: withLines(page) }
  }
  const last = tail.events.at(-1)?.sequence ?? 0
  const page = await read('EventsAfter', { process_id: id, after_sequence: last })
  tail.events = [...tail.events, ...withLines(page).filter((event) => event.sequence > (tail.events.at(-1)?.sequence ?? 0))]
  return tail.events
}

const childrenOf = async (id) =>
  await optional(readKept('SearchProcesses', { query: { filter: { caused_by: id, status: 'any' } }, page: { size: 100 } })) ?? { records: [], total: 0 }

export async function load(params) {
  const id = params.get('id')
  const [record, lease, events, wakes, grants, children] = await Promise.all([
    read('GetProcess', { process_id: id }),
    read('GetProcessLease', { process_id: id }),
    newest(id, Number(params.get('events')) || firstEvents),
    read('WakeEventsAfter', { process_id: id, after_sequence: 0 }),
    read('HandleGrantsForProcess', { process_id: id }),
    childrenOf(id),
  ])
  if (tail.life && tail.life !== record.life) {
    // It went on, or was pruned and another one has its id.
    tail = {}
    return load(params)
  }
  tail.life = record.life
  const { kind } = record.identity
  const needsWorker = record.status.state === 'running' && record.disposition !== 'externally_owned' && !live(lease)
  const [around, alone] = await Promise.all([aroundProcess(record), needsWorker && unserved(kind).then((kinds) => kinds.has(kind))])
  return {
    record, lease, events, wakes: wakes.events, grants: grants.grants, moreGrants: Boolean(grants.next_page_token),
    children: children.records, childCount: children.total, around, alone,
  }
}

export function show(data, params) {
  const { record, lease, events } = data
  return [
    h('section', { class: 'lead process' },
      h('h1', {}, short(record.id)),
      h('p', {}, stateMark(record), h('span', {}, summary(record, lease))),
      data.alone && h('p', {}, h('a', { href: 'workers', class: 'alarm' }, sentence(noWorker))),
      h('div', { class: 'actions' }, actionsOf(record, lease).map(({ name, act }) => action(name, null, act)))),
    data.around,
    h('div', { class: 'columns', 'data-key': 'columns' },
      h('section', {}, h('h2', { class: 'unseen' }, 'Timeline, newest first'),
        h('ol', { class: 'timeline' }, timeline(data)),
        events[0]?.sequence > 1 && h('p', { class: 'more' },
          h('a', { href: `${processAddress(record.id)}&events=${4 * (Number(params.get('events')) || firstEvents)}` }, `${count(events[0].sequence - 1, 'earlier event')}`)),
        omitted(data)),
      facts(data)),
  ]
}

// omitted says what the timeline lacks, apart from earlier events.
function omitted({ record: { runs = {} }, lease, children, childCount }) {
  const past = runs.past_leases ?? []
  const attempts = (runs.attempts ?? 0) - past.length - (lease && !past.some((ended) => ended.fencing_token === lease.fencing_token) ? 1 : 0)
  const parts = [childCount > children.length && count(childCount - children.length, 'earlier child', 'earlier children'), past.length === mostLeases && attempts > 0 && count(attempts, 'earlier attempt')].filter(Boolean)
  return parts.length > 0 && h('p', { class: 'more' }, `Not shown: ${parts.join(' and ')}.`)
}

const live = (lease) => lease && lease.expires_at_epoch_ms > now()

function summary(record, lease) {
  const kind = short(record.identity.kind)
  if (record.status.state !== 'running') return `${kind}, ${short(told(record, now()), 150)}`
  const lead = [kind, canceling(record)].filter(Boolean).join(', ')
  if (live(lease)) return `${lead}, running on ${short(lease.owner.owner_id)} for ${span(now() - lease.claimed_at_epoch_ms)}`
  return `${lead}, ${awaited(record, now()) || (record.disposition === 'externally_owned' ? 'externally owned' : 'ready for the next available worker')}`
}

// timeline returns what happened, the newest first.
function timeline({ record, lease, events, wakes, children }) {
  const waking = new Set(wakes.map((event) => event.sequence))
  const spawned = new Set(events.filter(({ line }) => line?.kind === 'spawn').map(({ line }) => line.child))
  const moments = [
    ...record.past_lives?.flatMap(pastLife) ?? [{ at: record.created_at_ms, key: 'registered', mark: 'begin', text: 'Registered', detail: cause(record) }],
    ...holds(record, lease),
    ...children.filter((child) => !spawned.has(child.id)).map((child) => ({
      at: child.created_at_ms, key: `child ${child.id}`, text: ['Started child ', processLink(child.id)], detail: told(child, now()) || 'unfinished',
    })),
    ...events.map((event) => eventMoment(event, waking.has(event.sequence), children)),
  ]
  if (record.abandon_request) {
    const { requested_at_ms: at, requested_by: by, reason } = record.abandon_request
    moments.push({ at, key: 'abandon', text: ['Abandon requested by ', h('b', {}, by)], detail: reason })
  }
  // What happened in the same millisecond stays in the order above, but for the end
  // of a lease.
  moments.sort((a, b) => a.at - b.at || (a.ends ?? false) - (b.ends ?? false))
  const ended = moments.findLastIndex((moment) => moment.mark?.startsWith('end'))
  const rows = []
  let held = false
  let before
  for (const [i, moment] of moments.entries()) {
    // That a worker gives back what it has ended goes without saying.
    if (moment.ends && !moment.mark && ended >= 0 && i > ended) continue
    if (before && date(moment.at) !== date(before.at)) rows.push(h('li', { class: `day${held ? ' held' : ''}`, 'data-key': date(before.at) }, h('span', {}, date(before.at))))
    rows.push(row(moment, held, before))
    if (moment.takes) held = true
    if (moment.ends) held = false
    before = moment
  }
  if (record.status.state === 'running') rows.push(present(record, lease, held))
  return rows.reverse()
}

// pastLife returns how an earlier life ended, and who let the process go on.
const pastLife = (life) => [
  { at: life.ended_at_ms, key: `life ${life.life}`, mark: 'alarm', text: `Generation finished as ${life.state}`, detail: failure(life) },
  { at: life.continued_at_ms, key: `after ${life.life}`, mark: 'begin', text: [h('b', {}, author(life.by)), ' continued the process', life.bulk > 0 && [', in ', h('a', { href: `bulks?id=${life.bulk}` }, `bulk operation ${life.bulk}`)]], detail: life.reason },
]

// holds returns who took the process, and how he came to lose it.
function holds(record, lease) {
  const { past_leases: past = [], last_failure: last } = record.runs ?? {}
  const moments = []
  const take = (owner, token, at) => moments.push({ at, key: `token ${token}`, mark: 'hold', takes: true, text: [h('b', {}, short(owner)), ' acquired the lease'], detail: `fencing token ${token}` })
  for (const { owner_id: owner, fencing_token: token, claimed_at_ms: from, ended_at_ms: at, code, message } of past) {
    take(owner, token, from)
    // Of the last failure all is known, of those before the beginning.
    const cause = code && failure(last?.at_ms === at ? last : { code, message })
    moments.push({
      at, key: `end of ${token}`, ends: true, mark: code && 'alarm',
      text: [h('b', {}, short(owner)), code ? ` failed after ${span(at - from)}` : ' released the lease'], detail: cause,
    })
  }
  // A lease that ran out is among those that ended, until another worker comes.
  if (lease && !past.some((ended) => ended.fencing_token === lease.fencing_token)) take(lease.owner.owner_id, lease.fencing_token, lease.claimed_at_epoch_ms)
  return moments
}

function row({ at, key, mark, text, detail }, held, before) {
  const gap = before && at - before.at >= 60_000 && span(at - before.at)
  return h('li', { 'data-key': key, class: [mark, held && 'held', gap && 'later'].filter(Boolean).join(' ') || undefined },
    h('time', { title: new Date(at).toISOString() }, clock(at)),
    h('div', {},
      h('p', {}, text),
      detail && (typeof detail === 'string' ? h('p', { class: 'detail' }, detail) : detail)),
    gap && h('p', { class: 'gap' }, gap))
}

// present is the row of what goes on now.
function present(record, lease, held) {
  const says = (text, detail) => h('li', { 'data-key': 'now', class: `now${held ? ' held' : ''}` },
    h('time', {}, 'now'), h('div', {}, h('p', {}, text), detail && h('p', { class: 'detail' }, detail)))
  if (live(lease)) {
    return says(['Running on ', h('b', {}, short(lease.owner.owner_id))], `The lease expires in ${span(lease.expires_at_epoch_ms - now())} unless it is renewed.`)
  }
  const waits = awaited(record, now())
  if (waits) return says(waits[0].toUpperCase() + waits.slice(1), record.runs?.not_before_ms > now() && `until ${clock(record.runs.not_before_ms)}`)
  if (record.disposition === 'externally_owned') return says('Externally owned')
  return says('Ready for the next available worker')
}

function cause(record) {
  const { originator, caused_by: by } = record.provenance
  if (by?.process_id) return h('p', { class: 'detail' }, 'caused by ', processLink(by.process_id))
  return originator.type === 'session' ? `for session ${originator.scope.session_id}` : ''
}

const ends = { 'process.completed': 'Completed', 'process.failed': 'Failed', 'process.cancelled': 'Cancelled', 'process.abandoned': 'Abandoned' }

function eventMoment(event, waking, children) {
  const at = event.occurred_at.secs_since_epoch * 1000 + event.occurred_at.nanos_since_epoch / 1e6
  const moment = { at, key: `event ${event.sequence}`, ...eventTold(event) }
  const child = event.line?.kind === 'spawn' && children.find(({ id }) => id === event.line.child)
  if (child) moment.detail = told(child, now()) || 'unfinished'
  const { wake } = event.semantics
  if (wake) moment.detail = [moment.detail, h('p', { class: 'detail' }, waking ? 'Woke its session (not yet acknowledged): ' : 'Woke its session: ', wake.input)]
  return moment
}

function eventTold({ event_type: type, payload, semantics, line }) {
  if (semantics.terminal) {
    const { state, await_output: output } = semantics.terminal
    if (output.type === 'success') return { mark: 'end', text: ends[type] ?? `Completed: ${type}`, detail: value(output.value) }
    return { mark: state === 'failed' ? 'end alarm' : 'end', text: ends[type] ?? `${type}: ${state}`, detail: output.type === 'failure' ? failure(output) : output.message ?? '' }
  }
  if (line) return lineTold(line)
  switch (type) {
    case 'process.cancel_requested': return { text: 'Cancellation requested', detail: payload?.reason ?? '' }
    case 'process.resumed': return { text: 'Resumed', detail: payload?.reason ?? value(payload) }
    case 'work.progress': return { text: 'Progress', detail: value(payload) }
    default: return { text: h('b', {}, type), detail: value(payload) }
  }
}

// dayAndClock adds the date to a time that is not today.
const dayAndClock = (ms) => date(ms) === date(now()) ? clock(ms) : `${date(ms)}, ${clock(ms)}`

// lineTold puts an entry of the journal into words. The node has parsed it: see journal.Line.
function lineTold({ kind, name, value: kept, error, attempts, due_ms: due, question, ordinal, child }) {
  const named = name ? h('b', {}, short(name, 96)) : ''
  const why = error && failure(error)
  // Question numbers have 64 bits, which only json keeps whole.
  const asked = name ? ['Question ', named] : `Question ${json(question)}`
  switch (kind) {
    case 'result': return { text: ['Step ', named, ' completed'], detail: value(kept) }
    case 'retry': return error
      ? { mark: 'alarm', text: ['Step ', named, ` failed on attempt ${attempts ?? 1}, next attempt at ${dayAndClock(due)}`], detail: why }
      : { text: ['Step ', named, ' snoozed'], detail: `until ${dayAndClock(due)}` }
    case 'failure': return { mark: 'alarm', text: child ? ['Child ', named, ' did not succeed: ', processLink(child)] : ['Step ', named, ' failed permanently'], detail: why }
    case 'spawn': return { text: ['Spawned ', named, ' as ', processLink(child ?? '')] }
    case 'joined': return { text: ['Finished waiting for ', named], detail: value(kept) }
    case 'selected': return { text: ['Selected ', named] }
    case 'interrupted': return { text: [named, ' was interrupted'], detail: why }
    case 'timer': return { text: name ? ['Timer ', named, ' started'] : 'Sleep started', detail: `until ${dayAndClock(due)}` }
    case 'fired': return { text: ['Timer ', named, ' fired'] }
    case 'listen': return { text: [named, ' started waiting for a signal'] }
    case 'signal': return { text: ['Signal ', named], detail: value(kept) }
    case 'received': return { text: [named, ` consumed signal ${ordinal}`] }
    case 'question': return { text: [asked, ' opened'], detail: `number ${json(question)}` }
    case 'sent': return { text: [asked, ' sent'], detail: due && `open until ${dayAndClock(due)}` }
    case 'answer': return { text: [asked, ' answered'], detail: value(kept) }
    case 'answered': return { text: [asked, ' consumed its answer'] }
    case 'closed': return { text: [asked, ' closed without an answer'] }
    case 'expired': return { mark: 'alarm', text: [asked, ' expired'], detail: why }
    case 'child': return { text: [processLink(name), ' finished'], detail: why || value(kept) }
    case 'version': return { text: ['Version ', named, ` is ${json(kept)}`] }
    case 'skipped': return { mark: 'alarm', text: question ? `The answer to question ${json(question)} was skipped` : ['Signal ', named, ' was skipped'], detail: why }
    case 'warning': return { mark: 'alarm', text: 'Warning', detail: why }
    default: return { text: [`Entry of kind ${short(kind)} `, named], detail: why || value(kept) }
  }
}

// value shows free JSON: short on its line, long behind a click.
function value(free) {
  const text = json(free)
  if (text === undefined || text === 'null' || text === '{}') return ''
  if (text.length <= 72) return h('p', { class: 'detail' }, h('code', {}, text))
  return h('details', {}, h('summary', {}, h('code', {}, `${[...text].slice(0, 64).join('')}…`)), h('pre', { tabindex: 0 }, json(free, 2)))
}

const dispositions = {
  rerunnable: 'rerunnable by any worker', owner_bound: 'owner-bound: starts at most once', externally_owned: 'externally owned',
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

const parentTold = ({ parent, provenance }) => parent && [
  processLink(provenance.caused_by.process_id), parent.name && `, as ${short(parent.name, 96)}`, parent.detached ? ' (detached)' : parent.cleanup && ' (part of its cleanup)',
]

const cancellationTold = ({ at_ms: at, by_parent: byParent, forced, reason }) =>
  `requested ${ago(at, now())}${byParent ? ' by its parent' : ''}${forced ? ', forced' : ''}${reason ? `: ${reason}` : ''}`

function facts({ record, grants, moreGrants, childCount }) {
  const { runs = {}, policy = {}, input } = record
  const { type, ...given } = input
  return h('aside', { 'aria-label': 'Details' }, h('dl', { class: 'facts' },
    fact('ID', [h('code', { id: 'id' }, spaced(record.id)), h('button', { type: 'button', class: 'quiet', onclick: (event) => copy(record.id, event.currentTarget) }, 'Copy ID')]),
    fact('Kind', h('a', { href: kindAddress(record.identity.kind) }, record.identity.kind)),
    fact('Name', record.identity.label),
    fact('Parent', parentTold(record)),
    fact('Cancellation', runs.cancellation && cancellationTold(runs.cancellation)),
    fact('Attempts', runs.attempts ? number(runs.attempts) : 'none yet'),
    fact('Failed attempts', runs.failures && `${number(runs.failures)}${policy.max_failures ? ` of ${number(policy.max_failures)} allowed` : ''}`),
    fact('Failing steps', runs.failing_steps?.map((step) => h('p', { class: 'alarm' }, stepFailure(step)))),
    fact('Warnings', runs.warnings?.map((warning) => h('p', {}, warning))),
    childCount > 0 && fact('Children', h('a', { href: `processes?cause=${encodeURIComponent(record.id)}` }, count(childCount, 'process', 'processes'))),
    fact('Descendants', descendantsTold(record.descendants)),
    fact('Unique key', record.unique && `${record.unique.key}${record.unique.until_started ? ', until started' : ''}`),
    fact('Debounce key', record.debounce && `${record.debounce.key}, for ${span(record.debounce.period_ms)}`),
    fact('Merged submissions', record.merged && number(record.merged)),
    fact('Serial key', record.serial?.key),
    fact('Queued behind', record.serial_wait && processLink(record.serial_wait.ahead)),
    fact('Key held by', record.serial_wait && processLink(record.serial_wait.holder)),
    fact('Priority', policy.priority),
    fact('Timeout', [policy.attempt_ms && `${span(policy.attempt_ms)} per attempt`, policy.total_ms && `${span(policy.total_ms)} in total`, policy.cleanup_ms && `${span(policy.cleanup_ms)} for cleanup`].filter(Boolean).join(', ')),
    fact('Disposition', dispositions[record.disposition]),
    fact('Labels', policy.labels && Object.entries(policy.labels).map(([name, text]) => h('a', { class: 'label', href: `processes?status=any&label=${encodeURIComponent(`${name}=${text}`)}` }, `${name} ${text}`))),
    fact('External reference', record.external_ref && `${record.external_ref.id} in ${record.external_ref.backend}`),
    fact('Sessions', grants.length ? grants.map((grant) => grant.session_id).join(', ') + (moreGrants ? ' and more' : '') : ''),
    fact('Updated', ago(record.updated_at_ms, now())),
    fact('Input', h('pre', { tabindex: 0 }, json(Object.keys(given).length === 1 ? Object.values(given)[0] : given, 2)))))
}
