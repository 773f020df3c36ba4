// Processes by filter, a page at a time.

import { now, read } from './api.js'
import { allThatMatch } from './bulks.js'
import { h } from './dom.js'
import { go } from './app.js'
import { ago, told } from './words.js'

export const title = () => 'Processes'
export const every = 5000

const pageSize = 100

const statuses = { running: 'Not ended', failed: 'Failed', completed: 'Completed', cancelled: 'Cancelled', abandoned: 'Abandoned', any: 'All' }

function filterOf(params) {
  const filter = { status: params.get('status') ?? (params.get('id') || params.get('cause') ? 'any' : 'running') }
  for (const [name, member] of [['kind', 'kind'], ['id', 'id_prefix'], ['owner', 'owner'], ['cause', 'caused_by'], ['code', 'code']]) {
    if (params.get(name)?.trim()) filter[member] = params.get(name).trim()
  }
  if (params.get('look')) filter.stuck = true
  const [key, ...value] = (params.get('label') ?? '').split('=')
  if (key.trim()) filter.labels = { [key.trim()]: value.join('=').trim() }
  return filter
}

export async function load(params) {
  const [page, work] = await Promise.all([find(filterOf(params), pageSize, params.get('page') ?? ''), read('WorkCounts')])
  return { ...page, kinds: work.counts.map((kind) => kind.kind) }
}

// A node looks at so many processes a call, whether they match or not. These are
// calls for some hundred thousand.
const mostCalls = 50

// find reads on until there are enough that match the filter, or no more.
export async function find(filter, size, token = '') {
  const found = []
  for (let calls = 0; calls < mostCalls; calls++) {
    const page = await read('ListProcesses', { filter, page: { size: size - found.length, token } })
    found.push(...page.records)
    token = page.next_page_token
    if (!token || found.length >= size) break
  }
  return { records: found, next: token }
}

export function show({ records, next, kinds }, params) {
  const chosen = filterOf(params)
  const field = (label, control) => h('label', {}, h('span', {}, label), control)
  const text = (name, placeholder, more) => h('input', { name, placeholder, value: params.get(name) ?? '', autocomplete: 'off', spellcheck: 'false', autocapitalize: 'off', ...more })
  return [
    h('section', { class: 'lead short' }, h('h1', {}, 'Processes')),
    h('form', { class: 'filter', onsubmit: filter, onchange: filter },
      field('Status', h('select', { name: 'status' }, Object.entries(statuses).map(([value, name]) => h('option', { value, selected: value === chosen.status }, name)))),
      field('Kind', text('kind', 'any', { list: 'kinds' })),
      field('Id begins with', text('id', 'anything')),
      field('Label', text('label', 'name=value')),
      field('Worker', text('owner', 'any')),
      field('Failed with', text('code', 'any code')),
      h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'look', value: '1', checked: Boolean(params.get('look')) }), h('span', {}, 'Needs a look')),
      h('datalist', { id: 'kinds' }, kinds.map((value) => h('option', { value }))),
      h('button', { class: 'unseen' }, 'Show')),
    records.length > 0 && allThatMatch(chosen),
    records.length > 0 ? rows(records) : h('p', { class: 'empty' }, params.get('page') ? 'That was the last of them.' : 'No process is like that.'),
    h('p', { class: 'more' },
      params.get('page') && h('a', { href: address(params, { page: null }) }, 'From the beginning'),
      next && h('a', { href: address(params, { page: next }), rel: 'next' }, `The next ${pageSize}`)),
  ]
}

function filter(event) {
  event.preventDefault()
  const chosen = new URLSearchParams()
  for (const [name, value] of new FormData(event.currentTarget)) {
    if (value && !(name === 'status' && value === 'running')) chosen.set(name, value)
  }
  go(`processes?${chosen}`)
}

function address(params, change) {
  const changed = new URLSearchParams(params)
  for (const [name, value] of Object.entries(change)) value === null ? changed.delete(name) : changed.set(name, value)
  return `processes?${changed}`
}

export const processAddress = (id) => `process?id=${encodeURIComponent(id)}`

export function rows(records) {
  return h('ul', { class: 'processes' }, records.map((record) => h('li', { 'data-key': record.id, 'data-row': true },
    h('a', { href: processAddress(record.id) },
      stateMark(record),
      h('b', {}, record.id),
      h('span', { class: 'kind' }, record.identity.kind),
      h('span', { class: 'told' }, told(record, now())),
      h('time', {}, ago(record.updated_at_ms, now()))))))
}

const shapes = {
  running: [['circle', { cx: 8, cy: 8, r: 4.5 }]],
  completed: [['path', { d: 'M3 8.5l3.2 3.2L13 5' }]],
  failed: [['path', { d: 'M4 4l8 8M12 4l-8 8' }]],
  cancelled: [['path', { d: 'M3.5 8h9' }]],
  abandoned: [['path', { d: 'M3.5 8h9' }]],
}

const names = { running: 'not ended', completed: 'completed', failed: 'failed', cancelled: 'cancelled', abandoned: 'abandoned' }

export function stateMark(record) {
  const state = record.status.state
  const failing = state === 'running' && record.runs?.failures > 0
  return h('svg', { class: `mark ${state}${failing ? ' failing' : ''}`, viewBox: '0 0 16 16', role: 'img', 'aria-label': names[state] ?? state },
    (shapes[state] ?? []).map(([tag, props]) => h(tag, props)))
}
