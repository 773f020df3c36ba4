// The schedules: which job comes when, and how the last one ended.

import { ask } from './actions.js'
import { call, now, read } from './api.js'
import { go } from './app.js'
import { fact, h } from './dom.js'
import { processAddress, stateMark } from './processes.js'
import { ago, author, clock, count, date, sentence, within } from './words.js'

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
      : h('p', { class: 'empty' }, 'There are none. Workers bring theirs, and ', h('code', {}, 'holdfast schedule set'), ' makes one.'),
    h('p', { class: 'more' },
      params.get('page') && h('a', { href: 'schedules' }, 'From the beginning'),
      next && h('a', { href: `schedules?page=${encodeURIComponent(next)}`, rel: 'next' }, `The next ${pageSize}`)),
  ]
}

function card(schedule) {
  const { name, kind, spec, last } = schedule
  return h('article', { 'data-key': `${name} ${kind}`, 'data-row': true },
    h('h2', {}, name, h('span', {}, kind)),
    schedule.problem && h('p', { class: 'alarm' }, sentence(schedule.problem)),
    h('dl', {},
      fact(spec.jobs.length > 1 ? 'Times' : 'Time', spec.jobs.map(({ times }) => h('div', {}, h('code', {}, times)))),
      fact('Next', nextOf(schedule)),
      last && fact('Last', [
        last.state && stateMark({ status: { state: last.state } }), ' ',
        last.state ? h('a', { href: processAddress(last.process_id) }, ago(last.at_ms, now())) : `${ago(last.at_ms, now())}, deleted since`,
      ]),
      fact('Set by', (schedule.by_worker ? 'worker ' : '') + author(schedule.set_by))),
    h('div', { class: 'actions' },
      h('button', { type: 'button', onclick: () => run(schedule) }, 'Run now'),
      h('button', { type: 'button', onclick: () => schedule.paused ? resume(schedule) : pause(schedule) }, schedule.paused ? 'Resume' : 'Pause')))
}

function nextOf({ paused, resting, next_ms: next }) {
  if (paused) return `paused by ${author(paused.by)}${paused.reason ? `: ${paused.reason}` : ''}`
  if (resting) return 'rests: no worker has it any more'
  if (!next) return 'never'
  const day = date(next) === date(now()) ? '' : `${date(next)}, `
  return `${day}${clock(next)}, ${within(next, now())}`
}

const keyOf = ({ name, kind }) => ({ name, kind })

const pause = (schedule) => ask({
  title: `Pause ${schedule.name}?`,
  text: 'It makes no jobs until it is resumed. Times in the pause are not made up.',
  button: 'Pause it', keep: 'Leave it',
  act: ({ reason }) => call('PauseSchedule', { key: keyOf(schedule), reason }),
})

const resume = (schedule) => ask({
  title: `Resume ${schedule.name}?`,
  text: 'The next job comes at its next time.',
  button: 'Resume it', reason: false,
  act: () => call('ResumeSchedule', { key: keyOf(schedule) }),
})

const run = (schedule) => ask({
  title: `Run ${schedule.name} now?`,
  text: 'One more job is made, like the one of the next time.',
  button: 'Run it now', reason: false,
  async act() {
    const record = await call('RunSchedule', { key: keyOf(schedule) })
    go(processAddress(record.id))
  },
})
