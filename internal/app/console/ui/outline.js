// @ts-check
// A run as a tree of rows with their times at this moment, in the order in which they started.

import { newRow, unnamed } from './history.js'
import { noun } from './words.js'

/**
 * @typedef {import('./history.js').Row} Row
 * @typedef {import('./history.js').History} History
 * @typedef {import('./history.js').ProcessRecord} ProcessRecord
 * @typedef {import('./run.js').Run} Run
 * @typedef {{kind: string, from: number, to: number}} Span
 *
 * @typedef {object} Item
 * @property {Row} row
 * @property {History} history The one that has the row's events.
 * @property {string} type
 * @property {string} state
 * @property {Span[]} spans
 * @property {number} from
 * @property {number} to
 * @property {Item[]} inner
 * @property {boolean} errorInside Whether {@link hasError} is true of any item inside.
 * @property {string} [job] The ID of the process that the row stands for.
 * @property {ProcessRecord} [record]
 * @property {import('./progress.js').Counts} [counts] The items of a map, by state.
 * @property {Row} [cause] The call that has failed in an item of a map.
 * @property {Item} [parent]
 * @property {number} level
 * @property {number} position Among its siblings, from 1.
 */

/** A bar ends when its entry was stored, so it can start a little after the bars inside it. */
const slackMs = 100

/** @type {(state: string) => boolean} */
export const inProgress = (state) => ['running', 'waiting', 'retrying'].includes(state)

/**
 * Reports whether a row has failed, even if a later attempt succeeded.
 * @param {Item} item
 */
export const hasError = (item) => item.level > 1 && item.type !== 'item' && (['failed', 'retrying'].includes(item.state) || item.spans.some((span) => span.kind === 'failed'))

/** @type {(map?: Item) => boolean} */
export const hasFailedItems = (map) => Boolean(map?.counts?.failed || map?.counts?.handled)

const decisions = new Map([['true', 'approved'], ['false', 'rejected']])

/** @type {(question: Row) => string | undefined} */
const decisionOf = ({ events }) => decisions.get(events.findLast(({ line }) => line.kind === 'answer')?.value?.text ?? '')

/**
 * @param {Run} run
 * @param {number} now
 * @returns {Item | undefined}
 */
export function outline(run, now) {
  const history = run.histories.get(run.id)
  if (!history) return undefined
  // A process can cause others without a journal entry.
  for (const { id } of run.caused) {
    const key = unnamed(id)
    if (history.children.has(id) || history.more) history.root.inner.delete(key)
    else if (!history.root.inner.has(key)) history.root.inner.set(key, { ...newRow(id, key), type: 'child', child: id })
  }
  /** Each process is listed once, even if jobs wait for each other. */
  const listed = new Set()

  /**
   * @param {Row} row
   * @param {History} history
   * @param {number | undefined} end When the step or process around the row finished.
   * @param {number} level
   * @param {string} [job]
   * @returns {Item}
   */
  function itemOf(row, history, end, level, job = row.child) {
    const spans = row.bars.map(({ kind, from, to, due }) => ({ kind, from, to: to ?? Math.max(from, Math.min(due ?? Infinity, end ?? now)) }))
    /** @type {Item} */
    const item = { row, history, type: row.type ?? 'scope', state: row.state ?? '', spans, from: Infinity, to: 0, inner: [], errorInside: false, job, level, position: 1 }
    if (row.type === 'sleep' && spans[0].to === row.bars[0].due) item.state = 'completed'
    if (row.type === 'question' && item.state === 'completed') item.state = decisionOf(row) ?? item.state
    if (end !== undefined && inProgress(item.state)) item.state = 'unfinished'
    // A step that has only been released has no state yet, and has not finished.
    let [inside, innerEnd] = [row, inProgress(item.state) || !item.state ? end : row.events.at(-1)?.at_ms ?? end]
    if (job) {
      const record = item.record = run.records.get(job)
      if (record) Object.assign(item, processTimes(record, job === run.id ? run.lease : undefined, now))
      else if (row.state === 'waiting') Object.assign(item, { state: record === null ? 'deleted' : '', spans: [{ ...spans[0], to: spans[0].from }] })
      const own = !listed.has(job) && run.histories.get(job)
      listed.add(job)
      if (own && record) [history, inside, innerEnd] = [own, own.root, record.ended_at_ms]
    }
    item.inner = [...inside.inner.values()].map((inner) => itemOf(inner, history, innerEnd, level + 1)).sort((a, b) => a.from - b.from)
    if (!job && isMap(item)) summarizeMap(item, run.records.get(history.id))
    for (const [i, inner] of item.inner.entries()) {
      inner.parent = item
      inner.position = i + 1
      item.errorInside ||= inner.errorInside || hasError(inner)
    }
    for (const { from, to } of [...item.spans, ...job && job !== run.id ? [] : item.inner]) {
      item.from = Math.min(item.from, from)
      item.to = Math.max(item.to, to)
    }
    if (!row.type && !job) {
      item.state = item.inner.some((inner) => inProgress(inner.state)) ? 'running' : ''
      item.spans = [{ kind: 'scope', from: item.from, to: item.to }]
    } else if (item.from < item.spans[0]?.from - slackMs) {
      // A step that was suspended has recorded only its last run.
      item.spans.unshift({ kind: 'life', from: item.from, to: item.spans[0].from })
    }
    return item
  }
  return Object.assign(itemOf(history.root, history, undefined, 1, run.id), { type: noun(run.records.get(run.id)) })
}

/**
 * A map has no entry of its own. It is a scope that contains only numbered scopes.
 * @param {Item} item
 */
const isMap = ({ row, inner }) => !row.type && inner.length > 0 && inner.every((item) => !item.row.type && /^\d+$/.test(item.row.name))

/** @type {(scope: Row) => Row[]} */
const callsIn = (scope) => [...scope.inner.values()].flatMap((row) => row.type ? [row] : callsIn(row))

/**
 * Lists the calls that have failed in an item, or that it has not got past. `holdfast job get` counts alike.
 * @param {Row} scope
 */
function unsuccessfulCalls(scope) {
  const calls = callsIn(scope).filter((row) => row.type !== 'note')
  // The members of a group may have no outcomes of their own.
  const joined = calls.some((row) => row.type === 'group')
  const lastSuccess = calls.reduce((last, row) => row.state === 'completed' ? Math.max(last, row.events.at(-1)?.sequence ?? 0) : last, 0)
  return calls.filter(({ type, state, events }) => {
    if (state === 'failed') return true
    if (state === 'completed' || joined && state === 'waiting') return false
    // A success after such a call has won a race against it, or has replaced it.
    if (type === 'timer' || type === 'signal wait' || state === 'interrupted') return events[0].sequence > lastSuccess
    return !events[0].detached
  })
}

/** These failures end a job while its steps may be running. */
const cutOffCodes = ['timeout', 'attempt_timeout', 'workflow_timeout', 'lease_expired', 'holder_died', 'outcome_unknown']

/**
 * Returns the state of an item whose recorded calls have succeeded. A step in flight has no entry yet.
 * @param {ProcessRecord} record
 */
function successState({ status, runs }) {
  if (status.state === 'running') return runs?.parked ? 'done' : 'started'
  const ownError = status.state === 'failed' && !cutOffCodes.includes(status.await_output.code)
  return ownError || status.state === 'completed' ? 'done' : 'stopped'
}

/**
 * Orders the items of a map by index, gives each a state, and counts them.
 * @param {Item} map
 * @param {ProcessRecord} [record]
 */
function summarizeMap(map, record) {
  const jobCompleted = record?.status.state === 'completed' // the calls that it has left open count as done
  const success = record ? successState(record) : 'started'
  map.type = 'map'
  map.counts = { [success]: 0, failed: 0, handled: 0, interrupted: 0, unfinished: 0 }
  map.inner.sort((a, b) => Number(a.row.name) - Number(b.row.name))
  for (const item of map.inner) {
    const calls = unsuccessfulCalls(item.row)
    item.type = 'item'
    item.cause = calls.findLast((row) => row.state === 'failed')
    let state = 'unfinished'
    if (item.cause) state = jobCompleted ? 'handled' : 'failed'
    else if (jobCompleted || calls.length === 0) state = success
    else if (calls.some((row) => row.state === 'interrupted')) state = 'interrupted'
    map.counts[state]++
    if (state === success) item.state = state === 'done' ? 'completed' : 'started'
    else item.state ||= state // one that is running stays so
  }
}

/**
 * Returns the state of a process, and its lifetime with the attempts that its record still lists.
 * @param {ProcessRecord} record
 * @param {any} lease undefined if it has not been read.
 * @param {number} now
 * @returns {{state: string, spans: Span[]}}
 */
function processTimes(record, lease, now) {
  const { status, runs = {}, created_at_ms: from, ended_at_ms: ended } = record
  const to = Math.max(from, ended || now)
  /** @type {{fencing_token: number, claimed_at_ms: number, ended_at_ms: number, code?: string}[]} */
  const past = runs.past_leases ?? []
  const attempts = past.map((held) => ({ kind: held.code ? 'failed' : 'attempt', from: held.claimed_at_ms, to: Math.min(held.ended_at_ms, to) }))
  const started = lease ? !past.some((held) => held.fencing_token === lease.fencing_token) && lease.claimed_at_epoch_ms
    : lease === undefined && past.length === 0 && record.first_started?.started_at_ms
  if (started) attempts.push({ kind: 'attempt', from: started, to })
  const last = attempts.at(-1)
  if (last && status.state === 'failed') last.kind = 'failed'
  let { state } = status
  if (state === 'running') {
    if (record.view.failing) state = 'retrying'
    else if (record.view.phase !== 'running') state = 'waiting'
  }
  return { state, spans: [{ kind: 'life', from, to }, ...attempts.filter((span) => span.from >= from && span.to >= span.from)] }
}

/**
 * Lists the items that are not inside a folded one.
 * @param {Item} item
 * @param {(item: Item) => boolean} isOpen
 * @param {(item: Item) => boolean} [isHidden]
 * @param {Item[]} [list]
 */
export function flatten(item, isOpen, isHidden, list = []) {
  if (isHidden?.(item)) return list
  list.push(item)
  if (isOpen(item)) for (const inner of item.inner) flatten(inner, isOpen, isHidden, list)
  return list
}
