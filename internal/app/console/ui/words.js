// What there is, said in plain words.

import { short } from './text.js'

const units = [['day', 86_400_000], ['h', 3_600_000], ['min', 60_000], ['s', 1000]]

function inLargestUnit(ms) {
  for (const [name, size] of units) {
    const n = Math.floor(ms / size)
    if (n >= 1) return name === 'day' && n > 1 ? `${n} days` : `${n} ${name}`
  }
  return 'under 1 s'
}

function inTwoUnits(ms) {
  const [[, size], [, smaller]] = units.slice(units.findIndex(([, size]) => ms >= size))
  return ms % size < smaller ? inLargestUnit(ms) : `${inLargestUnit(ms)} ${inLargestUnit(ms % size)}`
}

// span says how long something takes: "3 min", "2 days 23 h".
export const span = (ms) => ms >= 3_600_000 ? inTwoUnits(ms) : inLargestUnit(ms)

// duration is span for times that are compared: "40 ms", "1.5 s", "2.3 h".
export function duration(ms) {
  const [name, size] = units.find(([, size]) => ms >= size) ?? ['ms', 1]
  const n = Number((ms / size).toFixed(ms < 10 * size ? 1 : 0))
  return name === 'day' ? count(n, name) : `${n} ${name}`
}

// elapsed is duration with the precision that tells steps apart: "1.25 s", "2 min 5 s".
export function elapsed(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`
  if (ms < 60_000) return `${Number((ms / 1000).toPrecision(3))} s`
  return inTwoUnits(ms)
}

export const bytes = (n) => n < 2 ** 20 ? `${(n / 2 ** 10).toFixed(1)} KiB` : `${(n / 2 ** 20).toFixed(1)} MiB`

export const ago = (then, now) => now - then < 1000 ? 'just now' : `${span(now - then)} ago`

export const within = (then, now) => then <= now ? 'now' : `in ${span(then - now)}`

export const number = (n) => Number(n).toLocaleString('en')

export function count(n, one, many = `${one}s`) {
  return `${number(n)} ${n === 1 ? one : many}`
}

export function list(words) {
  return words.length < 2 ? words.join('') : `${words.slice(0, -1).join(', ')} and ${words.at(-1)}`
}

// firstFew lists the start of what may be thousands: "a, b, c, d, e and 195 more".
export const firstFew = (words, total = words.length) => list(total > 5 ? [...words.slice(0, 5), `${number(total - 5)} more`] : words)

// sentence begins with a capital, unless that is a name such as n1, and ends with a
// full stop.
export const sentence = (text) => text && (/^\w*\d|^oidc\//.test(text) ? text[0] : text[0].toUpperCase()) + text.slice(1) + (/[.!?]$/.test(text) ? '' : '.')

// reason leaves of an error that went through many hands what happened first.
export const reason = (text) => text.replace(/call node .*deadline exceeded.*/, 'no response in time')
  .replace(/call node .*(?:desc = "?|transport: |connect: )(.*?)"?$/, '$1')

const two = (n) => String(n).padStart(2, '0')

// clock is a time of day in the reader's zone, date its day.
export function clock(ms) {
  const t = new Date(ms)
  return `${two(t.getHours())}:${two(t.getMinutes())}:${two(t.getSeconds())}`
}

const dates = new Intl.DateTimeFormat('en', { day: 'numeric', month: 'long', year: 'numeric' })

export const date = (ms) => dates.format(Math.min(ms, 8.64e15))

// zone is the reader's time zone at a time, since it may differ in summer: "UTC+2".
export function zone(ms) {
  const east = -new Date(ms).getTimezoneOffset()
  const [hours, minutes] = [Math.floor(Math.abs(east) / 60), Math.abs(east) % 60]
  return east === 0 ? 'UTC' : `UTC${east > 0 ? '+' : '-'}${hours}${minutes ? `:${two(minutes)}` : ''}`
}

// instant is a time that means the same to a reader in another zone, or on another day.
export const instant = (ms) => `${date(ms)}, ${clock(ms)} ${zone(ms)}`

// dayAndClock is short for a time of today, and an instant otherwise.
export const dayAndClock = (ms, now) => date(ms) === date(now) ? clock(ms) : instant(ms)

export const author = ({ name, unverified }) => short(name || 'unknown') + (unverified ? ' (unverified)' : '')

const causes = {
  lease_expired: 'the worker stopped sending heartbeats',
  holder_died: 'the worker died',
  attempt_timeout: 'attempt timed out',
  timeout: 'timed out',
  handler_failed: '', failed: '', released: '', panic: 'panic',
}

// failure says why an attempt or a process failed.
export function failure({ code, message }) {
  const known = Object.hasOwn(causes, code) ? causes[code] : undefined
  return [known ?? code, message && message !== known ? message.trim().replace(/\r?\n\s*/g, ' ↵ ') : ''].filter(Boolean).join(': ') || 'no reason given'
}

// Each SDK puts this before the error of a step that the handler passes on.
const stepWrapper = /(?<=^|: )step (['"]).*?\1 failed: ([^\s:]*)(?:: ?|$)/g

// innermost returns an error without the steps that it has passed through. Their paths can be long,
// and often differ between jobs that failed for the same reason.
export function innermost({ code, message = '' }) {
  const innerCode = [...message.matchAll(stepWrapper)].at(-1)?.[2]
  const isGeneric = !code || causes[code] === ''
  return { code: isGeneric && innerCode ? innerCode : code, message: message.replace(stepWrapper, '') }
}

// stepFailure says why a step is being retried, and which. A narrow list cuts off the end.
export const stepFailure = ({ step, attempts = 1, ...error }) => `${failure(innermost(error))}; step ${short(step)} failed ${attempts === 1 ? 'once' : `${attempts} times`}`

// failing returns the failure that the view names: that of an attempt or of a step.
export const failing = ({ view, runs = {} }) => ({
  attempt: view.failing === 'attempt' ? runs.last_failure : undefined,
  step: view.failing === 'step' ? runs.failing_steps.at(-1) : undefined,
})

// noun is "job" for a process that has a journal, and "process" for any other.
export const noun = (record) => record.event_types?.some(({ name }) => name === 'work.step') ? 'job' : 'process'

// See rules.HasTurns.
export const hasTurns = ({ runs }) => Boolean(runs?.workflow) || runs?.journal === 'turns'

// cleanupMs is the cleanup timeout, which is an hour for a workflow that has none. See rules.CleanupMs.
export const cleanupMs = ({ runs, policy }) => policy?.cleanup_ms || (runs?.workflow ? 3_600_000 : 0)

const awaitedThings = {
  signal: ({ name }) => name ? `signal ${short(name)}` : 'a signal or an answer',
  answer: ({ name }) => `an answer to ${short(name)}`,
  event: ({ name }) => short(name),
  process: ({ name }) => `${short(name)} to finish`,
  children: ({ name, count }) => name ? `child ${short(name)}` : `up to ${number(count)} children`,
  serial_key: ({ name }) => `its turn after ${short(name)}`,
  budget: ({ name }) => `the budget of ${short(name)}`,
  crash_isolation: () => 'crash isolation',
}

// doing puts the view of an unfinished process into words.
export function doing({ view, disposition, runs = {} }, now) {
  if (view.holder) return `running on ${short(view.holder)}`
  const waits = view.waits ?? []
  const [retry, time] = ['retry', 'time'].map((type) => waits.find((wait) => wait.type === type))
  const limits = waits.filter((wait) => wait.type === 'limit').map(({ name }) => short(name))
  const things = waits.flatMap((wait) => awaitedThings[wait.type]?.(wait) ?? []).join(' or ')
  const waiting = things ? `waiting for ${things}` : 'waiting'
  if (retry) return `retrying ${retry.name ? `step ${short(retry.name)} ` : ''}${within(retry.until_ms, now)}${things && `, and ${waiting}`}`
  if (time) return things || runs.attempts ? `${waiting} until ${dayAndClock(time.until_ms, now)}` : `starting ${within(time.until_ms, now)}`
  if (limits.length) return `throttled by ${list(limits)}${things && `, and ${waiting}`}`
  if (things) return view.phase === 'waiting' ? waiting : `${view.phase}, ${waiting}`
  if (view.phase === 'queued') return 'queued for the next available worker'
  return disposition === 'externally_owned' ? 'externally owned' : view.phase
}

// stepWaits says what the steps of a job are waiting for, even while a worker holds the job.
export const stepWaits = ({ step_waits: waits = [] }) => list(waits.map((wait) => awaitedThings[wait.type]?.(wait) ?? `${wait.type} ${short(wait.name)}`))

export const canceling = (record) => record.runs?.cancellation ? cleanupMs(record) ? 'cleaning up' : 'canceling' : ''

export const descendantsTold = (counts = {}) => ['failed', 'abandoned', 'running', 'cancelled', 'completed']
  .filter((state) => counts[state]).map((state) => `${number(counts[state])} ${state === 'running' ? 'unfinished' : state}`).join(', ')

// told says how it goes with a process, as far as its record tells.
export function told(record, now) {
  const { status, runs = {} } = record
  const output = status.await_output
  switch (status.state) {
    case 'running': break
    case 'completed': return 'completed'
    case 'failed': return `failed: ${failure(innermost(output))}`
    case 'cancelled': return output.message ? `cancelled: ${output.message}` : 'cancelled'
    default: return 'abandoned'
  }
  const waits = [canceling(record), doing(record, now)].filter(Boolean).join(', ')
  const { attempt, step } = failing(record)
  if (step) return `${stepFailure(step)}; ${waits}`
  if (attempt) {
    // Some failures use no attempt, and show only in the past leases.
    const inARow = runs.past_leases.length - 1 - runs.past_leases.findLastIndex((lease) => !lease.code)
    const times = Math.max(runs.failures ?? 0, inARow)
    const last = `failed ${times === 1 ? 'once' : `${times} times`}: ${failure(innermost(attempt))}`
    return `${last}; ${waits}`
  }
  if (record.abandon_request) return 'abandon requested'
  return waits
}
