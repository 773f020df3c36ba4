// @ts-check
// The attempts of a step or a job, newest first. An error that repeats is shown once.

import { now } from './api.js'
import { h } from './dom.js'
import { short } from './text.js'
import { errorView, handlerTraces, headline, sameError, tracebacksOf } from './traceback.js'
import { amountsTold } from './usage.js'
import { whenWhole } from './values.js'
import { count, dayAndClock, elapsed } from './words.js'

/**
 * @typedef {import('./history.js').Event} Event
 * @typedef {import('./history.js').History} History
 * @typedef {import('./history.js').ProcessRecord} ProcessRecord
 * @typedef {import('./traceback.js').Failure} Failure
 * @typedef {import('./row_details.js').Reading} Reading
 *
 * @typedef {object} Attempt
 * @property {string} key
 * @property {number} at
 * @property {string} text
 * @property {(string | false)[]} facts
 * @property {Failure} [error]
 * @property {Event} [event] The one that has the whole error.
 * @property {Event[]} traced Those that may have its traceback.
 */

/** @type {Record<string, string>} */
const outcomes = { result: 'completed', retry: 'failed', failure: 'failed', interrupted: 'was interrupted', released: 'ran without an outcome' }

/**
 * Reports whether an event records a run of a step's function.
 * @param {Event} event
 */
export const isRun = ({ line }) => Object.hasOwn(outcomes, line.kind) && !line.child

/**
 * @param {Event[]} events
 * @returns {Attempt[]}
 */
export function stepAttempts(events) {
  let failed = 0
  return events.filter(isRun).map((event, i, runs) => {
    const { kind, error, attempts, took_ms: took = 0, due_ms: due, usage, traceback } = event.line
    const snoozed = kind === 'retry' && !error
    const number = attempts ?? failed + 1
    if (attempts && !snoozed) failed = attempts
    const pending = kind === 'retry' && i === runs.length - 1
    return {
      key: String(event.sequence),
      at: event.at_ms - took,
      text: snoozed ? 'Snoozed' : `Attempt ${number} ${outcomes[kind]}`,
      facts: [took > 0 && `ran ${elapsed(took)}`, usage && `used ${amountsTold(usage)}`, pending && `next run at ${dayAndClock(due, now())}`],
      error,
      event,
      traced: traceback ? [event] : [],
    }
  })
}

/** How many past leases a record lists. */
export const mostLeases = 8

/**
 * A job that wakes up from a wait gets a new lease, but only a failure ends its attempt.
 * @param {ProcessRecord} record
 * @param {any} lease undefined if it has not been read.
 * @param {Event[]} tracebacks
 * @returns {Attempt[]}
 */
export function jobAttempts(record, lease, tracebacks) {
  const { runs = {}, status } = record
  const leases = [...runs.past_leases ?? []]
  const allKnown = leases.length < mostLeases || runs.attempts <= leases.length
  if (lease && !leases.some((held) => held.fencing_token === lease.fencing_token)) {
    leases.push({ owner_id: lease.owner.owner_id, fencing_token: lease.fencing_token, claimed_at_ms: lease.claimed_at_epoch_ms })
  }
  /** @type {any[][]} */
  const groups = []
  for (const [i, held] of leases.entries()) {
    if (i === 0 || leases[i - 1].code) groups.push([])
    groups.at(-1)?.push(held)
  }
  return groups.map((group, i) => {
    const last = group.at(-1)
    const ran = group.reduce((sum, held) => sum + Math.max(0, (held.ended_at_ms ?? now()) - held.claimed_at_ms), 0)
    // Of the last failure all is known, of those before only the beginning.
    const whole = runs.last_failure?.at_ms === last.ended_at_ms ? runs.last_failure : last
    const error = last.code ? { code: whole.code, message: whole.message } : undefined
    const outcome = error ? 'failed' : status.state === 'running' ? '' : status.state
    return {
      key: `token ${group[0].fencing_token}`,
      at: (error ? last : group[0]).claimed_at_ms, // a failure can come days after the first start
      text: ['Attempt', allKnown && i + 1, outcome].filter(Boolean).join(' '),
      facts: [`ran ${elapsed(ran)} on ${short(last.owner_id)}`, group.length > 1 && count(group.length - 1, 'wake-up')],
      error,
      traced: error ? handlerTraces(tracebacks, record, error, last.ended_at_ms) : [],
    }
  })
}

/** A step can be retried thousands of times. */
export const attemptsPerPage = 20

/**
 * @param {Attempt[]} attempts
 * @param {History} history
 * @param {Failure | undefined} above The error that the panel already shows.
 * @param {Reading} reading
 */
export function attemptList(attempts, history, above, reading) {
  const shown = attempts.slice(-reading.listed).reverse()
  const hidden = attempts.length - shown.length
  return [
    h('ol', { class: 'entries' }, shown.map((attempt, i) => {
      const previous = i === 0 ? above : shown[i - 1].error
      return h('li', { 'data-key': attempt.key },
        h('time', {}, dayAndClock(attempt.at, now())),
        h('div', {},
          h('p', {}, attempt.text, ' ', h('small', {}, attempt.facts.filter(Boolean).join(', '))),
          attempt.error && !(i === 0 && sameError(attempt.error, above)) && attemptError(attempt, history, previous, reading)))
    })),
    hidden > 0 && h('button', { type: 'button', class: 'quiet', 'data-key': 'more', onclick: () => reading.listMore() }, `Show more of the ${count(hidden, 'earlier attempt')}`),
  ]
}

/**
 * Shows the start of an attempt's error, which unfolds to all of it.
 * @param {Attempt} attempt
 * @param {History} history
 * @param {Failure | undefined} previous The error above it.
 * @param {Reading} reading
 */
function attemptError({ key, error = {}, event, traced }, history, previous, reading) {
  const text = headline(error)
  // The stacks of two panics differ in their addresses.
  const repeated = sameError(error, previous) || previous && headline(previous) === text
  const label = repeated ? h('span', { class: 'detail' }, 'The same error') : h('span', { class: 'alarm' }, short(text, 160))
  const abridged = short(text, 160) !== text || error.message?.trim().includes('\n')
  if (traced.length === 0 && !abridged) return h('p', {}, label)
  const open = reading.unfolded.has(key)
  const message = () => errorView(event?.line.error ?? error)
  return h('details', { open },
    h('summary', { onclick: () => reading.unfold(key) }, label),
    open && [abridged && (event ? whenWhole(history, event, message) : message()), tracebacksOf(history, traced)])
}
