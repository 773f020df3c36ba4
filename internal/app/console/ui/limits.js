// The limits and pauses: how full each key is, and how much work waits for it.

import { call, now, read, readAll, readKept } from './api.js'
import { action, ask } from './ask.js'
import { fact, h, pager } from './dom.js'
import { kindAddress, processLink } from './links.js'
import { short } from './text.js'
import { amountOf } from './usage.js'
import { ago, author, bytes, count, dayAndClock, number, span } from './words.js'
import { mostKinds } from './workers.js'

export const title = () => 'Limits'
export const every = 3000

const pageSize = 100

export async function load(params) {
  const page = { size: pageSize, token: params.get('page') ?? '' }
  const answer = await (params.has('prefix') ? read('ListLimitKeys', { prefix: params.get('prefix'), page }) : read('ListLimits', { page }))
  const limits = answer.keys?.some(({ paused }) => paused) && await readAll('ListLimits', 'limits') || []
  const records = answer.limits ?? answer.keys.map((record) => ({ ...record, pausedUnder: pausedPrefix(record, limits) }))
  return { records, next: answer.next_page_token }
}

// pausedPrefix returns the prefix whose pause a key inherits. Resuming the key would not end that pause.
const pausedPrefix = ({ key }, limits) => !limits.some((own) => own.paused && !own.each && own.key === key) &&
  limits.findLast((prefix) => prefix.paused && prefix.each && key.startsWith(prefix.key))?.key

export function show({ records, next }, params) {
  const prefix = params.get('prefix')
  return [
    h('section', { class: 'lead short' }, h('h1', {}, prefix === null ? 'Limits' : `Keys in use${prefix && `: ${short(prefix)}…`}`),
      h('p', {}, 'A job is dispatched, or a step started, only when all of its limit keys have capacity. To pause a key, see ', h('a', { href: keysAddress('kind/') }, 'the keys of kinds'), ' or ', h('a', { href: keysAddress('') }, 'all keys in use'), '.')),
    records.length > 0 ? h('section', { class: 'cards' }, records.map(card))
      : h('p', { class: 'empty' }, 'Nothing to show. ', prefix === null && [h('code', {}, 'holdfast limit set'), ' creates a limit.']),
    pager(params, next, pageSize),
  ]
}

const keysAddress = (prefix) => `limits?prefix=${encodeURIComponent(prefix)}`

// exactly says a time without rounding: "1 min", "90 s".
const exactly = (ms) => span(ms) === span(ms - 1) || ms < 1000 ? `${ms / 1000} s` : span(ms)

// keyInUse returns the record of a key, or nothing if no job has the key.
export async function keyInUse(key) {
  const { keys } = await readKept('ListLimitKeys', { prefix: key, page: { size: 1 } })
  return keys.find((record) => record.key === key)
}

const of = ({ each }, present, most, format = number) => each ? `at most ${format(most)}` : `${format(present)} of ${format(most)}`
const running = (record) => record.limit?.running === undefined ? !record.each && number(record.running) : of(record, record.running, record.limit.running)
const starts = (record) => record.limit?.starts > 0 && `${of(record, record.starts, record.limit.starts)} per ${exactly(record.limit.per_ms)}`
const share = (record, cap, format) => record.limit?.[cap] > 0 && of(record, record[cap] ?? 0, record.limit[cap], format)
const unitRates = (record) => (record.limit?.unit_rates?.rates ?? []).map(({ unit, amount, per_ms: per }) => `${of(record, amountOf(record.steps?.used, unit), amount)} ${unit} per ${exactly(per)}`)
const steps = ({ steps }) => steps && `${number(steps.running)} running, ${number(steps.waiting)} waiting`
const pausedBy = ({ by, at_ms: at, until_ms: until, reason }) =>
  `${until ? `until ${dayAndClock(until, now())}` : `by ${author(by)}, ${ago(at, now())}`}${reason ? `: ${reason}` : ''}`
const kindOf = ({ key, each }) => !each && key.startsWith('kind/') && key.slice('kind/'.length)

function card(record) {
  const { key, each, limit, paused, pausedUnder } = record
  const kind = kindOf(record)
  return h('article', { 'data-key': `${key} ${each}`, 'data-row': true },
    h('h2', {}, each || kind ? h('a', { href: each ? keysAddress(key) : kindAddress(kind) }, short(key)) : short(key), each && h('span', {}, 'per key')),
    paused && h('p', { class: 'alarm' }, 'Paused ', pausedUnder && ['with all keys under ', h('a', { href: 'limits' }, short(pausedUnder)), ' '], pausedBy(paused)),
    h('dl', {},
      fact('Running', running(record)),
      fact('Starts', starts(record)),
      fact('Unit rates', unitRates(record).join(', ')),
      fact('Steps', steps(record)),
      fact('Pausable by', limit?.pausable_by?.kinds?.map((kind) => short(kind)).join(', ')),
      fact('Unfinished', share(record, 'unfinished')),
      fact('Size', share(record, 'bytes', bytes)),
      record.reserved_for && fact('Reserved for', processLink(record.reserved_for)),
      record.held_back > 0 && fact('Throttled', `${number(record.held_back)}, the oldest for ${span(now() - record.oldest_held_back_ms)}`),
      limit && fact('Set by', `${author(record.set_by ?? {})}, ${ago(record.set_at_ms, now())}`)),
    // An operator's pause replaces that of a step, and lasts until it is resumed.
    !pausedUnder && h('div', { class: 'actions' }, pauseButton(record), paused?.until_ms > 0 && action('PauseLimit', 'Pause', short(key), () => pause(record))))
}

export function limitLine(record) {
  const { key, each, limit, paused, held_back: held } = record
  const unfinished = share(record, 'unfinished')
  const fill = [
    running(record) && `${running(record)} running`, starts(record) && `starts: ${starts(record)}`, ...unitRates(record),
    unfinished && `${unfinished} unfinished`, share(record, 'bytes', bytes),
  ].filter(Boolean).join(', ')
  return {
    key: `${key} ${each}`,
    text: [
      each ? 'Each key under ' : 'Key ', h('a', { href: keysAddress(key) }, short(key)), ' ',
      paused ? [h('em', {}, 'is paused'), ` ${pausedBy(paused)}.`] : `has ${limit ? 'a' : 'no'} limit: ${fill}.`,
      held > 0 && ` ${count(held, 'job is', 'jobs are')} throttled.`,
      record.steps?.waiting > 0 && ` ${count(record.steps.waiting, 'step is', 'steps are')} waiting.`,
    ],
    button: pauseButton(record),
  }
}

const pauseButton = (record) => record.paused ? action('ResumeLimit', 'Resume', short(record.key), () => resume(record)) : action('PauseLimit', 'Pause', short(record.key), () => pause(record))

// jobsUnder counts now, since a prefix has no counts of its own. It reads one page of keys.
async function jobsUnder({ key, each }) {
  const page = await read('ListLimitKeys', { prefix: key, page: { size: each ? 5000 : 1 } })
  const keys = page.keys.filter((record) => each || record.key === key)
  const more = each && page.next_page_token ? 'At least ' : ''
  const jobs = (member, one, many) => more + count(keys.reduce((all, record) => all + record[member], 0), one, many)
  return { keys: each ? `${more}${count(keys.length, 'matching key is', 'matching keys are')} in use. ` : '', jobs }
}

const pause = ({ key, each }) => ask({
  title: `Pause ${short(key)}?`,
  async text() {
    const kind = kindOf({ key, each })
    const [{ keys, jobs }, work] = await Promise.all([jobsUnder({ key, each }), kind && read('WorkCounts')])
    const counts = work && work.counts.find((counts) => counts.kind === kind)
    const { ready = 0, waiting = 0 } = counts || {}
    const counted = counts || kind && work.counts.length < mostKinds
    return `Stops dispatching jobs and starting steps with ${each ? 'a matching' : 'this'} key until it is resumed. ${keys}` +
      `${counted ? `${count(ready + waiting, 'job is', 'jobs are')} waiting. ` : ''}${jobs('running', 'running job is', 'running jobs are')} not affected.`
  },
  button: 'Pause dispatch', keep: 'Keep dispatching',
  act: ({ reason }) => call('PauseLimit', { target: { key, each }, reason }),
})

const resume = ({ key, each }) => ask({
  title: `Resume ${short(key)}?`,
  async text() {
    const { keys, jobs } = await jobsUnder({ key, each })
    return `${keys}${jobs('held_back', 'throttled job', 'throttled jobs')} will be dispatched as limits allow. A pause on a shorter prefix still applies.`
  },
  button: 'Resume dispatch', reason: false,
  act: () => call('ResumeLimit', { target: { key, each } }),
})
