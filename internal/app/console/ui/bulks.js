// Repairs of many processes: the dialog that begins one, and the page that follows them.

import { call, now, read } from './api.js'
import { action, ask } from './ask.js'
import { may } from './caller.js'
import { fact, field, h, pager } from './dom.js'
import { processLink } from './links.js'
import { rerunField, rerunOf } from './repair.js'
import { spaced } from './text.js'
import { ago, author, count, instant, number, within } from './words.js'

export const title = () => 'Bulk operations'
export const every = 1000

const pageSize = 50

const actions = {
  continue: { name: 'Continue', done: 'continued', effect: 'Each keeps its ID and its step results.' },
  restart: { name: 'Restart', done: 'restarted', effect: 'Each keeps its ID and runs all of its steps again.' },
  release: { name: 'Release', done: 'released', effect: 'Each is queued for the next available worker.' },
  cancel: { name: 'Cancel', done: 'asked to cancel', effect: 'Those that no worker is running are canceled immediately.' },
}

// The reasons of spec A33. A newer node may give others.
const reasons = {
  pruned: 'deleted in the meantime',
  other_life: 'repaired or submitted again in the meantime',
  ended: 'finished in the meantime',
  recovered: 'no longer matching the filter',
  lock: 'now a lock',
  event_refused: 'the event log rejected the cancellation',
  once: 'at-most-once work would run again',
  externally_owned: 'externally owned, so no worker would run the job',
  no_such_step: 'no recorded call has that name',
  needs_from: 'could resume undone work or repeat an effect: open Repair on the job to see why',
  running: 'a child that would be spawned again is still running',
  retried: 'a retry has made a copy: repair the right one',
  duplicate: 'another job has the unique key',
  failure_handler: 'a failure handler has not finished',
  stale_failure: 'the failure to handle has been repaired or deleted',
  handled: 'the parent has proceeded without the job',
  parent_finished: 'the parent has finished or is being canceled: continue the parent',
}
const reasonText = (reason) => reasons[reason] ?? reason

const sum = (counts) => counts.reduce((all, { count }) => all + count, 0)

function progress({ action, done, selecting, selected, children, refused }) {
  if (selecting) return `Selecting jobs, ${number(selected)} so far`
  return [
    `${number(done)} of ${number(selected)} ${actions[action]?.done ?? action}`,
    children > 0 && `with ${count(children, 'child', 'children')}`,
    ...refused.map((reason) => `${number(reason.count)} rejected (${reasonText(reason.name)})`),
  ].filter(Boolean).join(', ')
}

// allThatMatch returns the buttons for all processes of a filter. An empty filter has none. A page
// with several filters gives each a name.
export function allThatMatch(filter, group) {
  if (!may('StartBulk')) return false
  const running = filter.status === 'running'
  if (['any', 'completed'].includes(filter.status) || running && Object.keys(filter).every((name) => ['status', 'roots'].includes(name))) return false
  return h('div', { class: 'actions' }, !group && h('span', { 'aria-hidden': 'true' }, 'All matching:'), (running ? ['release', 'cancel'] : ['continue', 'restart']).map((name) =>
    action('StartBulk', actions[name].name, group ?? 'all matching', () => begin({ action: name, filter }, group))))
}

const spreads = { 0: 'None (all at once)', 60_000: 'Over 1 minute', 600_000: 'Over 10 minutes', 3_600_000: 'Over 1 hour' }

// readiness says when the processes could run, in sentences that end with a space.
function readiness(action, { delayed, first_due_ms: first, last_due_ms: last }, done) {
  if (action === 'cancel' || done === 0) return ''
  if (!delayed) return action === 'release' ? '' : 'Each is ready to run as soon as it is changed. '
  const [soonest, latest] = [first, last].map((ms) => within(ms, now()))
  const due = soonest === latest ? soonest : `${soonest} at the earliest and ${latest} at the latest`
  if (action === 'release') return `This cuts short ${count(delayed, 'delay')}, due ${due}. `
  return `${count(delayed, 'keeps its delay', 'keep their delays')}, due ${due}. ${delayed < done ? 'The others are ready to run as soon as they are changed. ' : ''}`
}

// filterText names every field of a filter, as DescribeBulk does for an operation that has started.
const filterText = (filter) => Object.entries(filter).map(([name, value]) => {
  const words = name.replace(/_ms$/, '').replaceAll('_', ' ')
  if (name === 'labels') return `label ${spaced(Object.entries(value).flat().join('='))}`
  return value === true ? `${words} only` : `${words} ${name.endsWith('_ms') ? instant(value) : spaced(String(value))}`
}).join(', ')

const begin = (spec, group) => ask({
  title: `${actions[spec.action].name} all ${group ? `jobs of “${group}”` : 'matching jobs'}?`,
  async text(values) {
    const preview = await read('PreviewBulk', { spec: { ...spec, rerun: rerunOf(values) } })
    const done = preview.selected - sum(preview.refused)
    const causes = preview.causes.slice(0, 5).map((cause) => `${number(cause.count)} × ${cause.name}`).join('; ') + (preview.causes.length > 5 ? '; and other causes' : '')
    const plan = `Expected result: ${progress({ ...spec, ...preview, done })}. ${actions[spec.action].effect} ${readiness(spec.action, preview, done)}${causes}`
    return [h('p', {}, h('b', {}, `Filter: ${filterText(spec.filter)}.`)), h('p', {}, plan)]
  },
  choices: spec.action === 'continue' ? [rerunField()] : [],
  fields: [field('Spread', h('select', { name: 'over' }, Object.entries(spreads).map(([value, name]) => h('option', { value }, name))))],
  button: 'Start',
  async act({ reason, over, ...values }, session) {
    await call('StartBulk', { spec: { ...spec, rerun: rerunOf(values), reason, over_ms: Number(over) }, session })
    return 'bulks'
  },
})

export async function load(params) {
  const id = Number(params.get('id'))
  const page = { size: pageSize, token: params.get('page') ?? '' }
  return id ? { ...await read('ListBulkRefusals', { id, page }), bulks: [await read('GetBulk', { id })] } : read('ListBulks', { page })
}

export function show({ bulks, refusals, next_page_token: next }, params) {
  return [
    h('section', { class: 'lead short' }, h('h1', {}, 'Bulk operations')),
    bulks.length > 0 ? h('section', { class: 'cards' }, bulks.map(card))
      : h('p', { class: 'empty' }, 'No bulk operations.', may('StartBulk') && [' To start one, ', h('a', { href: 'processes?status=failed' }, 'filter jobs'), ' and choose an action under “All matching”.']),
    refusals && h('section', {}, h('h2', {}, 'Rejected'), refusals.map(({ process_id: id, reason, other_id: other }) =>
      h('p', { 'data-key': id }, processLink(id), `: ${reasonText(reason)} `, other && processLink(other)))),
    pager(params, next, pageSize),
  ]
}

function card(bulk) {
  const { id, state, halted } = bulk
  return h('article', { 'data-key': id, 'data-row': true },
    h('h2', {}, `Bulk operation ${id}`, h('span', {}, state)),
    h('p', {}, progress(bulk)),
    halted && h('p', { class: 'alarm' }, `${state === 'paused' ? 'Paused' : 'Stopped'} by ${halted.by?.name || halted.by?.unverified ? author(halted.by) : 'the cluster'}: ${halted.reason}`),
    h('dl', {},
      fact('Filter', bulk.description),
      fact('Started by', `${author(bulk.by)}, ${ago(bulk.began_at_ms, now())}`),
      fact('Reason', bulk.reason),
      bulk.refused.length > 0 && fact('Rejected', h('a', { href: `bulks?id=${id}` }, 'Show jobs'))),
    !bulk.ended_at_ms && h('div', { class: 'actions' }, pauseButton(bulk), steer(bulk, 'Stop', 'stopped', (left) => `Stops the operation permanently and leaves ${left} unchanged. Changes already made are not rolled back.`)))
}

export const bulkLine = (bulk) => ({
  key: bulk.id,
  text: [h('a', { href: `bulks?id=${bulk.id}` }, `Bulk operation ${bulk.id}`), bulk.state === 'paused' ? [' ', h('em', {}, 'is paused')] : ' is running', `: ${progress(bulk)}. Filter: ${bulk.description}`],
  button: pauseButton(bulk),
})

const pauseButton = (bulk) => bulk.state === 'paused'
  ? steer(bulk, 'Resume', 'running', (left) => `Resumes at the original pace, with ${left} remaining.`)
  : steer(bulk, 'Pause', 'paused', (left) => `Leaves ${left} unchanged until the operation is resumed.`)

const steer = ({ id }, name, state, tell) => action('SetBulkState', name, `bulk operation ${id}`, () => ask({
  title: `${name} bulk operation ${id}?`,
  async text() {
    const { selecting, selected, done, refused } = await read('GetBulk', { id })
    return tell((selecting ? 'at least ' : '') + count(selected - done - sum(refused), 'job'))
  },
  button: `${name} operation`, reason: state !== 'running',
  act: ({ reason }) => call('SetBulkState', { id, state, reason }),
}))
