// Repairs of many processes: the dialog that begins one, and the page that follows them.

import { ask } from './actions.js'
import { call, now, read } from './api.js'
import { go } from './app.js'
import { fact, h } from './dom.js'
import { processAddress } from './processes.js'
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

function progress({ action, done, selected, children, refused }) {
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
  return h('div', { class: 'actions matching' }, h('span', {}, 'All that match:'), (running ? ['release', 'cancel'] : ['continue', 'restart']).map((action) =>
    h('button', { type: 'button', onclick: () => begin({ action, filter }) }, actions[action].name)))
}

const spreads = { 0: 'At once', 60_000: 'Over a minute', 600_000: 'Over ten minutes', 3_600_000: 'Over an hour' }

const begin = (spec) => ask({
  title: `${actions[spec.action].name}: all that match?`,
  async text() {
    const preview = await read('PreviewBulk', { spec })
    const done = preview.refused.reduce((left, reason) => left - reason.count, preview.selected)
    const causes = preview.causes.slice(0, 5).map((cause) => `${number(cause.count)} × ${cause.name}`).join('; ')
    return `${progress({ ...spec, ...preview, done })}. ${actions[spec.action].effect} ${causes}`
  },
  fields: [h('label', {}, h('span', {}, 'How fast'), h('select', { name: 'over' }, Object.entries(spreads).map(([value, name]) => h('option', { value }, name))))],
  button: 'Begin',
  async act({ reason, over }) {
    await call('StartBulk', { spec: { ...spec, reason, over_ms: Number(over) } })
    go('bulks')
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
      h('p', { 'data-key': id }, h('a', { href: processAddress(id) }, id), `: ${reason} `, other && h('a', { href: processAddress(other) }, other)))),
    next && h('p', { class: 'more' }, h('a', { href: `bulks?${new URLSearchParams({ ...Object.fromEntries(params), page: next })}`, rel: 'next' }, `The next ${pageSize}`)),
  ]
}

function card(bulk) {
  const { id, state, halted } = bulk
  const button = (name, to, text) => h('button', {
    type: 'button',
    onclick: () => ask({ title: `${name} bulk ${id}?`, text, button: `${name} it`, reason: to !== 'running', act: ({ reason }) => call('SetBulkState', { id, state: to, reason }) }),
  }, name)
  return h('article', { 'data-key': `${id} ${state}`, 'data-row': true },
    h('h2', {}, `Bulk ${id}`, h('span', {}, state)),
    h('p', {}, bulk.selecting ? `Selects processes, ${number(bulk.selected)} so far` : progress(bulk)),
    halted && h('p', { class: 'alarm' }, `${state === 'paused' ? 'Paused' : 'Stopped'} by ${halted.by?.name || halted.by?.unverified ? author(halted.by) : 'the cluster'}: ${halted.reason}`),
    h('dl', {},
      fact('Selects', bulk.description),
      fact('Begun by', `${author(bulk.by)}, ${ago(bulk.began_at_ms, now())}`),
      fact('Reason', bulk.reason),
      bulk.refused.length > 0 && fact('Refused', h('a', { href: `bulks?id=${id}` }, 'See which'))),
    !bulk.ended_at_ms && h('div', { class: 'actions' },
      state === 'paused' ? button('Resume', 'running', 'It goes on at its old pace.') : button('Pause', 'paused', 'It changes no more processes until it is resumed.'),
      button('Stop', 'stopped', 'Its changes stay. The other processes stay as they are, for good.')))
}
