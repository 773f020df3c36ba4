// The schedules: which job comes when, and how the last one ended.

import { call, now, read } from './api.js'
import { action, ask } from './ask.js'
import { fact, h, pager } from './dom.js'
import { kindAddress, processAddress } from './links.js'
import { stateMark } from './rows.js'
import { short } from './text.js'
import { ago, author, clock, count, date, sentence, within, zone } from './words.js'

export const title = () => 'Schedules'
export const every = 3000

const pageSize = 100

export async function load(params) {
  const page = await read('ListSchedules', { page: { size: pageSize, token: params.get('page') ?? '' } })
  return { schedules: page.schedules, next: page.next_page_token }
}

export function show({ schedules, next }, params) {
  const paused = schedules.filter((schedule) => schedule.paused).length
  return [
    h('section', { class: 'lead short' }, h('h1', {}, 'Schedules'),
      paused > 0 && h('p', {}, `${count(paused, 'schedule is', 'schedules are')} paused.`)),
    schedules.length > 0 ? h('section', { class: 'cards' }, schedules.map(card))
      : h('p', { class: 'empty' }, 'No schedules. Declare one in a worker, or run ', h('code', {}, 'holdfast schedule set'), '.'),
    pager(params, next, pageSize),
  ]
}

function card(schedule) {
  const { name, kind, spec, last } = schedule
  return h('article', { 'data-key': `${name} ${kind}`, 'data-row': true },
    h('h2', {}, short(name), h('span', {}, h('a', { href: kindAddress(kind) }, short(kind)))),
    schedule.problem && h('p', { class: 'alarm' }, sentence(schedule.problem)),
    schedule.warnings?.map((warning) => h('p', { class: 'alarm' }, sentence(warning))),
    h('dl', {},
      fact(spec.jobs.length > 1 ? 'Cron expressions' : 'Cron', spec.jobs.map(({ times }) => h('div', {}, h('code', {}, times)))),
      fact('Next run', nextOf(schedule)),
      last && fact('Last run', [
        last.state && stateMark({ status: { state: last.state } }), ' ',
        last.state ? h('a', { href: processAddress(last.process_id) }, ago(last.at_ms, now())) : `${ago(last.at_ms, now())}, since deleted`,
      ]),
      schedule.tzdata && fact('Time zone data', schedule.tzdata),
      fact('Set by', (schedule.by_worker ? 'worker ' : '') + author(schedule.set_by))),
    h('div', { class: 'actions' }, action('RunSchedule', 'Run', short(name), () => run(schedule)), pauseButton(schedule)))
}

export function scheduleLine(schedule) {
  const { name, kind, paused, problem } = schedule
  return {
    key: `${name} ${kind}`,
    text: [
      'Schedule ', h('a', { href: 'schedules' }, short(name)), ' ',
      paused ? [h('em', {}, 'is paused'), ` ${pausedBy(paused)}.`] : schedule.resting ? `is ${nextOf(schedule)}.` : `runs next: ${nextOf(schedule)}.`,
      problem && [' ', h('em', {}, sentence(problem))],
      schedule.warnings?.map((warning) => [' ', h('em', {}, sentence(warning))]),
    ],
    button: pauseButton(schedule),
  }
}

const pauseButton = (schedule) => schedule.paused ? action('ResumeSchedule', 'Resume', short(schedule.name), () => resume(schedule)) : action('PauseSchedule', 'Pause', short(schedule.name), () => pause(schedule))

const pausedBy = ({ by, reason }) => `by ${author(by)}${reason ? `: ${reason}` : ''}`

function nextOf({ paused, resting, next_ms: next }) {
  if (paused) return `paused ${pausedBy(paused)}`
  if (resting) return 'inactive: no worker declares it anymore'
  if (!next) return 'never'
  const day = date(next) === date(now()) ? '' : `${date(next)}, `
  return `${day}${clock(next)} ${zone(next)}, ${within(next, now())}`
}

const keyOf = ({ name, kind }) => ({ name, kind })

const pause = (schedule) => ask({
  title: `Pause ${short(schedule.name)}?`,
  text: 'This schedule creates no jobs until it is resumed, and runs missed during the pause are not backfilled. Existing jobs are not affected.',
  button: 'Pause schedule', keep: 'Keep active',
  act: ({ reason }) => call('PauseSchedule', { key: keyOf(schedule), reason }),
})

const resume = (schedule) => ask({
  title: `Resume ${short(schedule.name)}?`,
  text: 'Resumes this schedule from its next scheduled time. Runs missed during the pause are not backfilled.',
  button: 'Resume schedule', reason: false,
  act: () => call('ResumeSchedule', { key: keyOf(schedule) }),
})

const run = (schedule) => ask({
  title: `Run ${short(schedule.name)} now?`,
  text: 'Creates one extra job, like that of the next scheduled run.',
  button: 'Run schedule', reason: false,
  async act(_, session) {
    const record = await call('RunSchedule', { key: keyOf(schedule), session })
    return processAddress(record.id)
  },
})
