// Repairs of many processes: the dialog that begins one, and the page that follows them.

import { call, now, read } from './api.js'
import { action, ask } from './ask.js'
import { fact, field, h, pager } from './dom.js'
import { processLink } from './rows.js'
import { ago, author, count, number } from './words.js'

export const title = () => 'Repairs'
export const every = 1000

const pageSize = 50

const actions = {
  continue: { name: 'Go on', done: 'go on', effect: 'Each keeps its id and the results of its steps.' },
  restart: { name: 'Restart', done: 'restart', effect: 'Each keeps its id, and does all its steps again.' },
  release: { name: 'Run now', done: 'are released', effect: 'They no longer wait: the next free workers take them.' },
  cancel: { name: 'Cancel', done: 'are asked to stop', effect: 'Each that nobody works on ends at once.' },
}

const sum = (counts) => counts.reduce((all, { count }) => all + count, 0)

function progress({ action, done, selecting, selected, children, refused }) {
  if (selecting) return `Selects processes, ${number(selected)} so far`
  return [
    `${number(done)} of ${number(selected)} ${actions[action]?.done ?? action}`,
    children > 0 && `with ${count(children, 'child', 'children')}`,
    ...refused.map((reason) => `${number(reason.count)} refused (${reason.name})`),
  ].filter(Boolean).join(', ')
}

// allThatMatch returns the buttons for all processes of a filter. An empty filter has none.
export function allThatMatch(filter) {
  const running = filter.status === 'running'
  if (['any', 'completed'].includes(filter.status) || running && Object.keys(filter).length === 1) return false
  return h('div', { class: 'actions' }, h('span', { 'aria-hidden': 'true' }, 'All that match:'), (running ? ['release', 'cancel'] : ['continue', 'restart']).map((name) =>
    action(actions[name].name, 'all that match', () => begin({ action: name, filter }))))
}

const spreads = { 0: 'At once', 60_000: 'Over a minute', 600_000: 'Over ten minutes', 3_600_000: 'Over an hour' }

const begin = (spec) => ask({
  title: `${actions[spec.action].name}: all that match?`,
  async text() {
    const preview = await read('PreviewBulk', { spec })
    const done = preview.selected - sum(preview.refused)
    const causes = preview.causes.slice(0, 5).map((cause) => `${number(cause.count)} × ${cause.name}`).join('; ')
    return `${progress({ ...spec, ...preview, done })}. ${actions[spec.action].effect} ${causes}`
  },
  fields: [field('How fast', h('select', { name: 'over' }, Object.entries(spreads).map(([value, name]) => h('option', { value }, name))))],
  button: 'Begin',
  async act({ reason, over }) {
    await call('StartBulk', { spec: { ...spec, reason, over_ms: Number(over) } })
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
    h('section', { class: 'lead short' }, h('h1', {}, 'Repairs')),
    bulks.length > 0 ? h('section', { class: 'cards' }, bulks.map(card))
      : h('p', { class: 'empty' }, 'There are none. To begin one, ', h('a', { href: 'processes?status=failed' }, 'filter processes'), ' and act on all that match.'),
    refusals && h('section', {}, h('h2', {}, 'Refused'), refusals.map(({ process_id: id, reason, other_id: other }) =>
      h('p', { 'data-key': id }, processLink(id), `: ${reason} `, other && processLink(other)))),
    pager(params, next, pageSize),
  ]
}

function card(bulk) {
  const { id, state, halted } = bulk
  return h('article', { 'data-key': id, 'data-row': true },
    h('h2', {}, `Bulk ${id}`, h('span', {}, state)),
    h('p', {}, progress(bulk)),
    halted && h('p', { class: 'alarm' }, `${state === 'paused' ? 'Paused' : 'Stopped'} by ${halted.by?.name || halted.by?.unverified ? author(halted.by) : 'the cluster'}: ${halted.reason}`),
    h('dl', {},
      fact('Selects', bulk.description),
      fact('Begun by', `${author(bulk.by)}, ${ago(bulk.began_at_ms, now())}`),
      fact('Reason', bulk.reason),
      bulk.refused.length > 0 && fact('Refused', h('a', { href: `bulks?id=${id}` }, 'See which'))),
    !bulk.ended_at_ms && h('div', { class: 'actions' }, pauseButton(bulk), steer(bulk, 'Stop', 'stopped', (left) => `Its changes stay. It leaves ${left} unchanged, for good.`)))
}

export const bulkLine = (bulk) => ({
  key: bulk.id,
  text: [h('a', { href: `bulks?id=${bulk.id}` }, `Bulk ${bulk.id}`), bulk.state === 'paused' ? [' ', h('em', {}, 'is paused')] : ' runs', `: ${progress(bulk)}. It selects: ${bulk.description}`],
  button: pauseButton(bulk),
})

const pauseButton = (bulk) => bulk.state === 'paused'
  ? steer(bulk, 'Resume', 'running', (left) => `It goes on with ${left}, at its old pace.`)
  : steer(bulk, 'Pause', 'paused', (left) => `It leaves ${left} unchanged until it is resumed.`)

const steer = ({ id }, name, state, tell) => action(name, `bulk ${id}`, () => ask({
  title: `${name} bulk ${id}?`,
  async text() {
    const { selecting, selected, done, refused } = await read('GetBulk', { id })
    return tell((selecting ? 'at least ' : '') + count(selected - done - sum(refused), 'process', 'processes'))
  },
  button: `${name} it`, reason: state !== 'running',
  act: ({ reason }) => call('SetBulkState', { id, state, reason }),
}))
