// @ts-check
// The panel beside the waterfall: the error, values, attempts and log lines of the selected row.

import { now } from './api.js'
import { attemptList, attemptsPerPage, isRun, jobAttempts, mostLeases, stepAttempts } from './attempts.js'
import { fact, h } from './dom.js'
import { parse } from './json.js'
import { processLink } from './links.js'
import { inProgress } from './outline.js'
import { countsText, meter, progressBar } from './progress.js'
import { copyButton, lineTold } from './rows.js'
import { addressOf, failedRow, nearest } from './selection.js'
import { short, spaced } from './text.js'
import { errorView, handlerTraces, sameError, tracebackOf, tracebacksOf, tracedIn } from './traceback.js'
import { amountsTold, ownUsage, stepAmounts, treeUsage } from './usage.js'
import { block, eventValue, jobInput, jobResult, whenWhole, wholeValue } from './values.js'
import { author, count, dayAndClock, doing, elapsed, failing } from './words.js'

/**
 * @typedef {import('./history.js').Event} Event
 * @typedef {import('./outline.js').Item} Item
 * @typedef {import('./waterfall.js').Waterfall} Waterfall
 */

/** What the reader has unfolded in the panel of one row. */
export class Reading {
  listed = attemptsPerPage
  /** @type {Set<string>} */
  unfolded = new Set()

  /** @param {() => void} redraw */
  constructor(redraw) {
    this.redraw = redraw
  }

  listMore() {
    this.listed += 5 * attemptsPerPage
    this.redraw()
  }

  /** @param {string} key */
  unfold(key) {
    this.unfolded.add(key)
    this.redraw()
  }
}

/** @type {(item: Item) => string} */
export const displayName = ({ row, level, job = '' }) => level === 1 ? short(job) : short(row.title ?? row.name, 96)

/** @type {(name: string, content: unknown) => Element | false} */
const part = (name, content) => Boolean(content) && h('div', { class: 'part', 'data-key': name }, h('h4', {}, name), content)

/**
 * @param {Item} item
 * @param {Waterfall} waterfall
 */
export function rowDetails(item, waterfall) {
  const { row, type, state, job } = item
  const log = waterfall.run.logs.get(job ?? item.history.id)
  // A wait writes no lines, and so has lost none.
  const logs = job || type === 'step' || !row.type
  return h('div', { 'data-key': `details of ${row.key}` },
    h('h3', {}, item.level > 1 ? displayName(item) : `This ${type}`, ' ', h('span', { class: state }, [item.level > 1 && type, state].filter(Boolean).join(', '))),
    identity(item),
    item.level > 1 && figures(item, waterfall.items[0].from),
    part('Items', item.counts && h('div', {}, countsText(item.counts), meter(item.counts))),
    causeLink(item, item.cause, waterfall),
    item.record ? jobParts(item, waterfall) : entryParts(item, waterfall),
    logs && part('Log', log?.show(item.history.titles, job ? undefined : row.source ?? row.path)))
}

/** @param {Item} item */
function identity({ row, level, job }) {
  if (job && level === 1) return h('p', { class: 'path' }, h('code', { id: 'id' }, spaced(job)), copyButton(job))
  const path = row.events.find((event) => event.row?.key)?.line.name
  return [
    path && path !== (row.title ?? row.name) && h('p', { class: 'path' }, h('code', {}, spaced(path))),
    job && h('p', { class: 'path' }, 'Child ', processLink(job)),
  ]
}

/**
 * @param {Item} item
 * @param {number} start When the run began.
 */
function figures({ row, type, state, from, to, record }, start) {
  const untimed = type === 'step' && row.events.every(({ line }) => !line.took_ms)
  const by = row.events.findLast(({ line }) => line.by)?.line.by
  return h('dl', { class: 'figures' },
    to > 0 && fact(untimed ? 'Recorded' : 'Started', `${dayAndClock(from, now())} (+${elapsed(Math.max(0, from - start))})`),
    to > from && fact(inProgress(state) ? 'So far' : 'Duration', elapsed(to - from)),
    untimed && fact('Run time', 'under 1 ms, or not recorded'),
    record?.status.state === 'running' && fact('Now', doing(record, now())),
    by && fact('Answered by', author(by)),
    fact('Usage', record ? ownUsage(record) : amountsTold(stepAmounts(row.events))),
    treeUsage(record) !== ownUsage(record) && fact('Tree usage', treeUsage(record)))
}

/**
 * Points to the row whose error another has passed on.
 * @param {Item} item
 * @param {import('./history.js').Row | undefined} cause
 * @param {Waterfall} waterfall
 */
function causeLink(item, cause, waterfall) {
  let job = item
  while (!job.job && job.parent) job = job.parent
  const target = cause && nearest(job, cause.path ?? '')
  return target && target.row === cause && h('p', {}, 'Caused by ',
    h('button', { type: 'button', class: 'quiet', onclick: () => waterfall.jumpTo(addressOf(target)) }, displayName(target)))
}

/**
 * @param {Item} item
 * @param {Waterfall} waterfall
 */
function jobParts(item, waterfall) {
  const { record, level, row } = item
  const { run, reading } = waterfall
  const { await_output: output } = record.status
  const history = run.histories.get(record.id)
  const tracebacks = history?.tracebacks ?? []
  const error = output ? output.type === 'failure' && output : failing(record).attempt
  const traced = error && handlerTraces(tracebacks, record, error, record.ended_at_ms || error.at_ms)
  const attempts = jobAttempts(record, level === 1 ? run.lease : undefined, tracebacks)
  const incomplete = record.runs?.past_leases?.length === mostLeases && record.runs.attempts > mostLeases + (run.lease && level === 1 ? 1 : 0)
  const progress = !output && history?.others.findLast((event) => event.event_type === 'work.progress')
  // What the parent has recorded about a child, apart from its outcome.
  const entries = row.events.filter(({ line }) => !['spawn', 'child'].includes(line.kind))
  return [
    part('Error', error && [
      errorView(error),
      history && tracebacksOf(history, traced),
      history && output && causeLink(item, failedRow(record, history), waterfall),
    ]),
    level > 1 && output?.type === 'cancelled' && part('Reason', output.message && h('p', {}, output.message)),
    part('Progress', history && progress && [
      level > 1 && progress.value?.text && !progress.value.cut && progressBar(parse(progress.value.text)),
      wholeValue(history, progress),
    ]),
    part('Input', jobInput(record)),
    part('Result', jobResult(record)),
    part('Attempts', attempts.length > 0 && [
      attemptList(attempts, history ?? item.history, error || undefined, reading),
      incomplete && h('p', { class: 'detail' }, `The cluster retains only the last ${mostLeases} attempts and wake-ups.`),
    ]),
    part('In its parent', entries.length > 0 && entryList(item, entries, { error: error ? entries.find(({ line }) => line.error) : undefined }, waterfall)),
  ]
}

/** The entries whose value is the outcome of their row, with its heading. */
const outputs = new Map([['result', 'Output'], ['answer', 'Answer'], ['signal', 'Value'], ['child', 'Result']])

/**
 * @param {Item} item
 * @param {Waterfall} waterfall
 */
function entryParts(item, waterfall) {
  const { row: { events }, history, type } = item
  const latest = events.findLast(({ line }) => line.kind !== 'released')
  const failed = latest?.line.error ? latest : undefined
  const traced = failed && tracedIn(events, failed.line.error)
  const called = events.findLast(({ line }) => line.arguments)
  const asked = events.find(({ line }) => line.prompt)
  const output = events.findLast(({ line, value }) => value && outputs.has(line.kind))
  const attempts = type === 'step' ? stepAttempts(events) : []
  const entries = type === 'step' ? events.filter((event) => !isRun(event)) : events
  return [
    part('Error', failed && [
      whenWhole(history, failed, () => errorView(failed.line.error)),
      traced && !(traced === failed && failed.partial) && tracebackOf(history, traced),
      causeLink(item, history.failures.get(failed.causes?.[0] ?? ''), waterfall),
    ]),
    part('Handled error', output?.line.traceback && tracebackOf(history, output)),
    part('Input', called && whenWhole(history, called, () => h('pre', { tabindex: 0 }, called.line.arguments))),
    part('Question', asked && whenWhole(history, asked, () => prompt(item, asked))),
    output && part(outputs.get(output.line.kind) ?? '', wholeValue(history, output)),
    // The figures say all about a single run.
    part('Attempts', (attempts.length > 1 || inProgress(item.state) && attempts.length > 0 || latest !== events.at(-1)) &&
      attemptList(attempts, history, failed?.line.error, waterfall.reading)),
    part('History', entries.length > 0 && entryList(item, entries, { error: failed, value: output }, waterfall)),
  ]
}

/**
 * @param {Item} item
 * @param {Event} asked
 */
function prompt(item, { line, sequence }) {
  const { title, payload } = line.prompt
  const inHeading = !title || displayName(item) === title
  if (inHeading && payload === undefined) return false
  return [
    !inHeading && h('p', {}, title),
    payload !== undefined && block(line.prompt, () => payload, `${item.history.id}-${sequence}`),
  ]
}

/**
 * @param {Item} item
 * @param {Event[]} entries
 * @param {{error?: Event, value?: Event}} above The entries whose error and value the panel already shows.
 * @param {Waterfall} waterfall
 */
function entryList(item, entries, above, { reading }) {
  const { history } = item.record && item.parent ? item.parent : item
  const shown = entries.slice(-reading.listed).reverse()
  const hidden = entries.length - shown.length
  return [
    h('ol', { class: 'entries' }, shown.map((event) => {
      const line = sameError(event.line.error, above.error?.line.error) ? { ...event.line, error: undefined } : event.line
      const { text, detail } = lineTold(line, event.value, event === above.value ? '' : eventValue(history, event))
      return h('li', { 'data-key': event.sequence },
        h('time', {}, dayAndClock(event.at_ms, now())),
        h('div', {}, h('p', {}, text), typeof detail === 'string' ? detail && h('p', { class: 'detail' }, detail) : detail))
    })),
    hidden > 0 && h('button', { type: 'button', class: 'quiet', 'data-key': 'more', onclick: () => reading.listMore() }, `Show more of the ${count(hidden, 'earlier entry', 'earlier entries')}`),
  ]
}
