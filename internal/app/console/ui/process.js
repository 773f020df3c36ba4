// The page of one job or process. Its folded details have a timeline of what the waterfall lacks, the
// newest on top, whose line is drawn through while a worker holds the lease, and dotted otherwise.

import { actionsOf } from './actions.js'
import { now, optional, read, readKept } from './api.js'
import { refresh } from './app.js'
import { aroundProcess } from './around.js'
import { action } from './ask.js'
import { mostLeases } from './attempts.js'
import { fact, h } from './dom.js'
import { failureFacts } from './failure_handler.js'
import { parse } from './json.js'
import { keysOf, kindAddress, lockAddress, processLink, tags } from './links.js'
import { Output } from './output.js'
import { progressBar } from './progress.js'
import { openQuestions, questionList } from './questions.js'
import { replayAdvice } from './replay_advice.js'
import { blockage, lineTold, ranFor, stateMark } from './rows.js'
import { shellOperand, short, spaced } from './text.js'
import { budgetSection, ownUsage, treeUsage } from './usage.js'
import { eventValue } from './values.js'
import { Waterfall } from './waterfall.js'
import { ago, author, canceling, cleanupMs, clock, count, date, dayAndClock, descendantsTold, doing, elapsed, failure, instant, number, sentence, span, stepWaits, told, zone } from './words.js'
import { noWorker, unserved } from './workers.js'

export const title = (params) => short(params.get('id') ?? 'Job')
export const every = 1000

const eventsPerPage = 50

// view is what has been read and chosen on the page. Its end is the number of events up to the last
// one in the timeline, or undefined to follow the newest.
let view = {}

const childrenOf = (id) => readKept('SearchProcesses', { query: { filter: { caused_by: id, status: 'any' } }, page: { size: 100 } })

export async function load(params) {
  const id = params.get('id')
  try {
    return await loadProcess(id)
  } catch (error) {
    if (error.field === 'lock') return { redirect: lockAddress(id) }
    if (error.code === 'NotFound') error.advice = await archiveAdvice(id)
    throw error
  }
}

// archiveAdvice says how to read a job that retention may have deleted, if the cluster has an archive.
async function archiveAdvice(id) {
  const archive = await optional(readKept('GetArchive', {}))
  if (!archive?.id) return undefined
  return ['If the job has finished and been deleted, run ', h('code', {}, `holdfast archive get ${shellOperand(id)}`)]
}

async function loadProcess(id) {
  const [record, lease, wakes, grants, children] = await Promise.all([
    read('GetProcess', { process_id: id }),
    read('GetProcessLease', { process_id: id }),
    read('WakeEventsAfter', { process_id: id, after_sequence: 0 }),
    read('HandleGrantsForProcess', { process_id: id }),
    childrenOf(id),
  ])
  // A leader of the previous release returns a lock instead of rejecting the calls.
  if (record.view.lock) return { redirect: lockAddress(id) }
  // It may have been continued, or pruned so that another one has its ID.
  if (view.id !== id || view.life !== record.life) view = { id, life: record.life, waterfall: new Waterfall(id), output: new Output(id) }
  const { waterfall, output } = view
  const { run } = waterfall
  Object.assign(run, { lease, caused: children.records })
  for (const known of [record, ...children.records]) run.learn(known)
  const [history] = await Promise.all([run.readHistory(record), waterfall.readChildren()])
  const { kind } = record.identity
  const needsWorker = !['running', 'finished'].includes(record.view.phase)
  const [around, alone, questions, earliest] = await Promise.all([
    aroundProcess(record), needsWorker && unserved(kind).then((kinds) => kinds.has(kind)), openQuestions(record, history),
    lastRepair(record) && earliestTime(record, history, view), waterfall.readSelected(),
  ])
  return {
    record, lease, history, questions, waterfall, output, wakes: wakes.events, grants: grants.grants, moreGrants: Boolean(grants.next_page_token),
    children: children.records, childCount: children.total, around, alone, earliest,
  }
}

const lastRepair = (record) => record.past_lives?.at(-1).as_new ? undefined : record.past_lives?.at(-1)

// earliestTime is the first that is still known of a repaired job, whose record has only the times of its
// current generation. The repair may have discarded the first event, so the previous generation is read too.
async function earliestTime(record, history, cache) {
  cache.earlier ??= await optional(read('EarlierEvents', { process_id: record.id, page: { size: 1 } })) ?? { events: [] }
  const earlier = cache.earlier.events.map(({ occurred_at: at }) => at.secs_since_epoch * 1000 + at.nanos_since_epoch / 1e6)
  const known = Math.min(record.created_at_ms, record.past_lives[0].ended_at_ms || Infinity, ...earlier)
  return history.events.reduce((first, event) => Math.min(first, event.row?.bars?.[0].from ?? event.at_ms), known)
}

function times({ record, earliest }) {
  const start = earliest ?? record.created_at_ms
  const later = (ms) => ms && (date(ms) === date(start) ? clock : instant)(ms)
  return [
    fact(earliest ? 'First activity' : 'Submitted', instant(start)),
    fact('Repaired', later(lastRepair(record)?.continued_at_ms)),
    fact('Finished', later(record.ended_at_ms)),
    fact('Duration', earliest ? elapsed(Math.max(0, (record.ended_at_ms || now()) - earliest)) : ranFor(record)),
  ]
}

export function show(data) {
  const { record, lease, history, questions } = data
  const end = view.end ?? history.others.length
  const start = Math.max(0, end - eventsPerPage)
  const lead = h('section', { class: 'lead process' },
    h('h1', {}, short(record.id)),
    h('p', {}, stateMark(record), h('span', {}, summary(withTitles(record, history), lease))),
    blockage(record),
    data.alone && h('p', {}, h('a', { href: 'workers', class: 'alarm' }, sentence(noWorker))),
    h('div', { class: 'actions' }, actionsOf(record, lease, history).map(({ name, method, act }) => action(method, name, null, act))))
  const kind = fact('Kind', h('a', { href: kindAddress(record.identity.kind) }, short(record.identity.kind)))
  const chronicle = [
    h('div', { class: 'toolbar' }, h('h3', {}, 'Timeline'), h('p', {}, `Newest first, in ${zone(history.others[end - 1]?.at_ms ?? now())}`), turner(history, start, end)),
    h('ol', { class: 'timeline' }, timeline(data, start, end)),
    omitted(data),
  ]
  return [
    lead,
    h('dl', { class: 'figures', 'data-key': 'figures' },
      kind,
      fact('Workflow', record.runs?.workflow),
      fact('Language', record.runs?.journal === 'turns' && record.runs.language),
      times(data),
      fact(lastRepair(record) ? 'Attempts since repair' : 'Attempts', record.view.attempts ? number(record.view.attempts) : !record.runs?.attempts && record.status.state === 'running' && 'none yet'),
      record.status.state !== 'completed' && fact('Progress', progressBar(record.view.progress)),
      fact('Usage', ownUsage(record)),
      treeUsage(record) !== ownUsage(record) && fact('Tree usage', treeUsage(record)),
      fact('Steps wait for', stepWaits(record)),
      fact('Waiting behind', record.serial_wait && processLink(record.serial_wait.ahead)),
      fact('Parent', parentTold(record)),
      fact('Caused by', !record.parent && record.provenance.caused_by?.process_id && processLink(record.provenance.caused_by.process_id)),
      failureFacts(record),
      data.childCount > 0 && fact('Children', h('a', { href: `processes?cause=${encodeURIComponent(record.id)}` }, number(data.childCount))),
      fact('Descendants', descendantsTold(record.descendants)),
      fact('Keys', keysOf(record).length > 0 && tags(keysOf(record))),
      fact('Labels', record.policy?.labels && tags([], record.policy.labels))),
    replayAdvice(record, history),
    budgetSection(record),
    questionList(record.id, questions),
    data.waterfall.show(),
    data.output.show(history),
    data.around,
    h('details', { class: 'run-details', 'data-key': 'details' },
      h('summary', {}, h('h2', {}, 'Details'), ' ', h('span', {}, ['Settings', 'leases', history.others.some((event) => !event.terminal) && count(history.others.length, 'event')].filter(Boolean).join(', '),
        record.runs?.warnings && [', ', h('em', {}, count(record.runs.warnings.length, 'warning'))])),
      h('div', { class: 'columns' },
        h('section', {}, chronicle),
        facts(data))),
  ]
}

// turner says which events the timeline has, with buttons for the others.
function turner({ others: events, more }, start, end) {
  const turn = (name, to) => h('button', { type: 'button', class: 'quiet', 'aria-disabled': String(to === end), onclick() {
    view.end = to < events.length ? to : undefined
    refresh()
  } }, name)
  const [first, all] = [eventsPerPage, events.length]
  return (all > first || more) && [
    h('span', {}, `Events ${number(start + 1)} to ${number(end)} of ${number(all)}${more ? ' loaded so far' : ''}`),
    turn('Newest', all), turn('Newer', Math.min(all, end + eventsPerPage)), turn('Older', Math.max(first, start)), turn('Oldest', first),
  ]
}

// omitted says what the timeline lacks, apart from earlier events.
function omitted({ record: { runs = {} }, lease, children, childCount }) {
  const past = runs.past_leases ?? []
  const leases = (runs.attempts ?? 0) - past.length - (lease && !past.some((ended) => ended.fencing_token === lease.fencing_token) ? 1 : 0)
  const parts = [childCount > children.length && count(childCount - children.length, 'earlier child', 'earlier children'), past.length === mostLeases && leases > 0 && count(leases, 'earlier lease')].filter(Boolean)
  return parts.length > 0 && h('p', { class: 'more' }, `Not shown: ${parts.join(' and ')}.`)
}

// The lease is read by a call of its own, so it may be another than the one in the view.
const isHolder = (lease, { view }) => lease && lease.owner.owner_id === view.holder

// withTitles returns a record whose waits have the display names of their steps and questions.
function withTitles(record, { titles }) {
  const titled = (wait) => {
    const title = titles.get(wait.name)
    if (title && wait.type === 'answer') return { ...wait, name: `“${title}”` }
    return title && wait.type === 'retry' ? { ...wait, name: title } : wait
  }
  return { ...record, view: { ...record.view, waits: record.view.waits?.map(titled) } }
}

// summary leaves the error to the waterfall's panel.
function summary(record, lease) {
  const { state } = record.status
  const text = state === 'running' ? [canceling(record), record.abandon_request && 'abandon requested', doing(record, now())].filter(Boolean).join(', ')
    : state === 'failed' ? state : short(told(record, now()), 150)
  return text[0].toUpperCase() + text.slice(1) + (isHolder(lease, record) ? ` for ${span(now() - lease.claimed_at_epoch_ms)}` : '')
}

// timeline returns what happened, the newest first, around the events from start to end.
function timeline({ record, lease, history, wakes, children }, start, end) {
  const events = history.others.slice(start, end)
  const newest = end === history.others.length && !history.more
  const [since, until] = [start > 0 ? history.others[start - 1].at_ms : 0, newest ? Infinity : events.at(-1)?.at_ms]
  const waking = new Set(wakes.map((event) => event.sequence))
  const moments = [
    ...record.past_lives?.flatMap(pastLife) ?? [{ at: record.created_at_ms, key: 'registered', mark: 'begin', text: 'Registered', detail: cause(record) }],
    ...holds(record, lease),
    ...children.filter((child) => !history.children.has(child.id)).map((child) => ({
      at: child.created_at_ms, key: `child ${child.id}`, text: ['Started child ', processLink(child.id)], detail: told(child, now()),
    })),
    ...events.map((event) => eventMoment(event, waking.has(event.sequence), record, history)),
  ]
  if (record.abandon_request) {
    const { requested_at_ms: at, requested_by: by, reason } = record.abandon_request
    moments.push({ at, key: 'abandon', text: ['Abandon requested by ', h('b', {}, by)], detail: reason })
  }
  // What happened in the same millisecond stays in the order above, but for the end
  // of a lease.
  // A handover ends one lease and begins the next at the same time, and those two keep their order.
  const isLast = (moment) => Boolean(moment.ends) && !moments.some((other) => other.takes && other.at === moment.at)
  moments.sort((a, b) => a.at - b.at || isLast(a) - isLast(b))
  const ended = moments.findLastIndex((moment) => moment.mark?.startsWith('end'))
  const rows = []
  let held = false
  let before
  for (const [i, moment] of moments.entries()) {
    // That a worker gives back what it has ended goes without saying.
    if (moment.ends && !moment.mark && ended >= 0 && i > ended) continue
    if (moment.event || moment.at > since && moment.at <= until) {
      if (before && date(moment.at) !== date(before.at)) rows.push(dayRow(before, held))
      rows.push(row(moment, held, before))
      before = moment
    }
    if (moment.takes) held = true
    if (moment.ends) held = false
  }
  if (before && date(before.at) !== date(now())) rows.push(dayRow(before, held))
  if (record.status.state === 'running' && newest) rows.push(present(record, lease, held))
  return rows.reverse()
}

const dayRow = ({ at }, held) => h('li', { class: `day${held ? ' held' : ''}`, 'data-key': date(at) }, h('span', {}, date(at)))

// pastLife returns how an earlier life ended, and who let the process go on.
const pastLife = (life) => life.as_new ? [{ at: life.continued_at_ms, key: `after ${life.life}`, mark: 'begin', text: 'Continued as new' }] : [
  { at: life.ended_at_ms, key: `life ${life.life}`, mark: 'alarm', text: `Generation finished as ${life.state}`, detail: failure(life) },
  { at: life.continued_at_ms, key: `after ${life.life}`, mark: 'begin', text: [h('b', {}, author(life.by)), ' continued it', life.bulk > 0 && [', in ', h('a', { href: `bulks?id=${life.bulk}` }, `bulk operation ${life.bulk}`)]], detail: life.reason },
]

// holds returns who took the process, and how he came to lose it.
function holds(record, lease) {
  const { past_leases: past = [] } = record.runs ?? {}
  const moments = []
  const take = (owner, token, at) => moments.push({ at, key: `token ${token}`, mark: 'hold', takes: true, text: [h('b', {}, short(owner)), ' acquired the lease'], detail: `fencing token ${token}` })
  for (const { owner_id: owner, fencing_token: token, claimed_at_ms: from, ended_at_ms: at, code } of past) {
    take(owner, token, from)
    moments.push({
      at, key: `end of ${token}`, ends: true, mark: code && 'alarm',
      text: [h('b', {}, short(owner)), code ? ` failed after ${span(at - from)}` : ' released the lease'],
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
  if (isHolder(lease, record)) {
    return says(['Running on ', h('b', {}, short(lease.owner.owner_id))], `The lease expires in ${span(lease.expires_at_epoch_ms - now())} unless it is renewed.`)
  }
  const text = doing(record, now())
  const due = record.view.waits?.find((wait) => wait.until_ms)?.until_ms
  return says(text[0].toUpperCase() + text.slice(1), due > now() && !text.includes(' until ') && `until ${dayAndClock(due, now())}`)
}

function cause(record) {
  const { originator, caused_by: by } = record.provenance
  if (by?.process_id) return h('p', { class: 'detail' }, 'caused by ', processLink(by.process_id))
  return originator.type === 'session' ? `for session ${originator.scope.session_id}` : ''
}

const ends = { 'process.completed': 'Completed', 'process.failed': 'Failed', 'process.cancelled': 'Cancelled', 'process.abandoned': 'Abandoned' }

function eventMoment(event, waking, record, history) {
  const moment = { at: event.at_ms, key: `event ${event.sequence}`, event, ...eventTold(event, record, eventValue(history, event)) }
  const { wake } = event
  if (wake !== undefined) moment.detail = [moment.detail, h('p', { class: 'detail' }, waking ? 'Woke its session (not yet acknowledged): ' : 'Woke its session: ', wake)]
  return moment
}

function eventTold({ event_type: type, terminal, value, line }, { status }, shown) {
  if (terminal) {
    // The record was read before the event, and may not have the output yet. A result or an error is in the waterfall's panel.
    const { state, await_output: output } = status
    return { mark: state === 'failed' ? 'end alarm' : 'end', text: ends[type] ?? `${type}: ${state}`, detail: output?.type === 'failure' ? '' : output?.message ?? '' }
  }
  if (line) return lineTold(line, value, shown)
  const reason = () => value?.text && !value.cut ? parse(value.text)?.reason : shown
  switch (type) {
    case 'process.cancel_requested': return { text: 'Cancellation requested', detail: reason() ?? '' }
    case 'process.resumed': return { text: 'Resumed', detail: reason() ?? shown }
    case 'work.progress': return { text: 'Progress', detail: shown }
    default: return { text: h('b', {}, type), detail: shown }
  }
}

const dispositions = {
  rerunnable: 'rerunnable by any worker', owner_bound: 'owner-bound: starts at most once', externally_owned: 'externally owned',
}

const parentTold = ({ parent, provenance }) => parent && [
  processLink(provenance.caused_by.process_id), parent.name && `, as ${short(parent.name, 96)}`, parent.detached ? ' (detached)' : parent.cleanup && ' (part of its cleanup)',
]

const cancellationTold = ({ at_ms: at, by_parent: byParent, forced, reason }) =>
  `requested ${ago(at, now())}${byParent ? ' by its parent' : ''}${forced ? ', forced' : ''}${reason ? `: ${reason}` : ''}`

function facts({ record, grants, moreGrants }) {
  const { runs = {}, policy = {} } = record
  return h('div', {}, h('dl', { class: 'facts' },
    fact('Name', record.identity.label),
    fact('Cancellation', runs.cancellation && cancellationTold(runs.cancellation)),
    fact('Handler version', (runs.handler_version || runs.lenient) && `${runs.handler_version ?? 0}, ${runs.lenient ? 'made lenient by an operator' : 'strict'}`),
    fact('Failed attempts', runs.failures && `${number(runs.failures)}${policy.max_failures ? ` of ${number(policy.max_failures)} allowed` : ''}`),
    fact('Warnings', runs.warnings?.map((warning) => h('p', {}, warning))),
    fact('Unique key', record.unique && `${record.unique.key}${record.unique.until_started ? ', until started' : ''}`),
    fact('Debounce key', record.debounce && `${record.debounce.key}, for ${span(record.debounce.period_ms)}`),
    fact('Merged submissions', record.merged && number(record.merged)),
    fact('Serial key', record.serial?.key),
    fact('Crash isolation', record.suspect && 'It has lost two leases in a row, and each worker runs one such job at a time.'),
    fact('Key held by', record.serial_wait && processLink(record.serial_wait.holder)),
    fact('Priority', policy.priority),
    fact('Timeout', [policy.attempt_ms && `${span(policy.attempt_ms)} per attempt`, policy.total_ms && `${span(policy.total_ms)} in total`, cleanupMs(record) && `${span(cleanupMs(record))} for cleanup`].filter(Boolean).join(', ')),
    fact('Disposition', dispositions[record.disposition]),
    fact('External reference', record.external_ref && `${record.external_ref.id} in ${record.external_ref.backend}`),
    fact('Sessions', grants.length ? grants.map((grant) => grant.session_id).join(', ') + (moreGrants ? ' and more' : '') : ''),
    fact('Updated', ago(record.updated_at_ms, now()))))
}
