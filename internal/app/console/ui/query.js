// Which processes a list shows: as an address, as a query for the cluster, and as a form.

import { CallError, now } from './api.js'
import { go } from './app.js'
import { field, h, narrow } from './dom.js'
import { fromField, toField } from './text.js'
import { zone } from './words.js'

const statuses = { any: 'All', running: 'Unfinished', failed: 'Failed', completed: 'Completed', cancelled: 'Cancelled', abandoned: 'Abandoned' }
const orders = { newest: 'Newest first', ended: 'Last finished first', duration: 'Longest first', attempts: 'Most runs first' }
export const lasts = { '': 'Any time', '15m': 'Last 15 minutes', '1h': 'Last hour', '6h': 'Last 6 hours', '24h': 'Last 24 hours', '7d': 'Last 7 days' }
const moments = { registered: 'Submission time', ended: 'Finish time' }

// texts are the names in the address of the texts of a filter.
const texts = { kind: 'kind', key: 'key', id: 'id_prefix', owner: 'owner', cause: 'caused_by', code: 'code' }

// These filters look for particular processes, which may well be children.
const wantsRoots = (params) => !['id', 'key', 'owner', 'cause', 'version', 'look'].some((name) => params.get(name))

// withDefaultRoots adds roots=1 to an address that leaves it open.
export function withDefaultRoots(params) {
  if (params.get('roots') || !wantsRoots(params)) return params
  return new URLSearchParams({ ...Object.fromEntries(params), roots: '1' })
}

const defaultStatus = (params) => params.get('time') === 'ended' || ['look', 'id', 'cause'].some((name) => params.get(name)) ? 'any' : 'running'

// queryOf throws for what it cannot read. To leave that out would select more than was meant.
export function queryOf(params) {
  const moment = oneOf(params, 'time', moments, 'registered')
  const filter = { status: oneOf(params, 'status', statuses, defaultStatus(params)) }
  for (const [name, member] of Object.entries(texts)) if (params.get(name)) filter[member] = params.get(name)
  if (oneOf(params, 'roots', { 0: 'all', 1: 'roots only' }, '0') === '1') filter.roots = true
  if (params.get('version')) filter.handler_version = versionOf(params)
  if (params.get('label')) filter.labels = labelOf(params.get('label'))
  const since = Math.max(instant(params, 'since'), lastBegins(params))
  if (since) filter[`${moment}_since_ms`] = since
  if (params.get('until')) filter[`${moment}_until_ms`] = instant(params, 'until')
  return { filter, order: oneOf(params, 'order', orders, 'newest'), needs_look: Boolean(params.get('look')) }
}

// labelOf reads name=value.
export function labelOf(text) {
  const [key, ...value] = text.split('=')
  return { [fromField(key)]: fromField(value.join('=')) }
}

function unreadable(params, name, wanted) {
  throw new CallError('InvalidArgument', `Invalid filter ${name}=${params.get(name)}. Use ${wanted}.`)
}

function oneOf(params, name, choices, usual) {
  const value = params.get(name) || usual
  return Object.hasOwn(choices, value) ? value : unreadable(params, name, `one of: ${Object.keys(choices).join(', ')}`)
}

const highestVersion = 1000

function versionOf(params) {
  const text = params.get('version')
  return /^\d+$/.test(text) && Number(text) <= highestVersion ? Number(text) : unreadable(params, 'version', `a number from 0 to ${highestVersion}`)
}

// instant is 0 for no bound, and so at least 1 for a bound.
function instant(params, name) {
  if (!params.get(name)) return 0
  return Math.max(1, Date.parse(params.get(name))) || unreadable(params, name, 'a time such as 2026-03-01T14:30Z')
}

function lastBegins(params) {
  if (!params.get('last')) return 0
  const [, n, unit] = /^(\d+)([mhd])$/.exec(params.get('last')) ?? unreadable(params, 'last', 'a duration such as 15m, 6h or 7d')
  return Math.max(1, Math.floor(now()) - n * { m: 60_000, h: 3_600_000, d: 86_400_000 }[unit])
}

// The address has times in UTC, so that it means the same for everybody. A field has them
// in the reader's zone.
const local = (ms) => ms ? new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace(/:00$/, '') : ''

const rare = ['key', 'id', 'owner', 'cause', 'version', 'time', 'since', 'until']

export function queryForm(params, kinds = []) {
  const text = (name, placeholder, more) => h('input', { name, placeholder, value: toField(params.get(name) ?? ''), autocomplete: 'off', spellcheck: 'false', autocapitalize: 'off', ...more })
  const choice = (name, choices, chosen) => h('select', { name }, Object.entries(choices).map(([value, words]) => h('option', { value, selected: value === chosen }, words)))
  const time = (name) => h('input', { name, type: 'datetime-local', step: 'any', max: '9999-12-31T00:00', value: local(Date.parse(params.get(name))) })
  const last = params.get('last') ?? ''
  const used = [...rare, ...narrow.matches ? ['code', 'label', 'last', 'order', 'look'] : []].filter((name) => params.get(name)).length
  // A phone has room for two fields.
  const common = [
    field('Error code', text('code', 'any code')),
    field('Label', text('label', 'name=value')),
    field('Time', choice('last', { ...lasts, [last]: lasts[last] ?? `Last ${last}` }, last)),
    field('Sort', choice('order', orders, params.get('order'))),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'look', value: '1', checked: Boolean(params.get('look')) }), h('span', {}, 'Needs attention')),
    h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'roots', value: '1', checked: withDefaultRoots(params).get('roots') === '1' }), h('span', {}, 'Roots only')),
  ]
  return h('form', { class: 'filter jobs', 'data-key': 'filter', 'aria-label': 'Filter', onsubmit: apply, onchange: apply },
    h('div', {},
      field('Status', choice('status', statuses, params.get('status') || defaultStatus(params))),
      field('Kind', text('kind', 'any', { list: 'kinds' })),
      !narrow.matches && common),
    h('details', { open: used > 0 && !narrow.matches }, h('summary', {}, narrow.matches ? 'More' : 'More filters', used > 0 && ` (${used})`), h('div', {},
      narrow.matches && common,
      field('Key', text('key', 'any')),
      field('ID prefix', text('id', 'any')),
      field('Worker', text('owner', 'any')),
      field('Caused by', text('cause', 'job ID')),
      field('Handler version', text('version', 'any', { inputmode: 'numeric' })),
      field('Time range applies to', choice('time', moments, params.get('time') || 'registered')),
      field(`From (${zone(Date.parse(params.get('since')) || now())})`, time('since')),
      field(`Until (${zone(Date.parse(params.get('until')) || now())})`, time('until')))),
    h('datalist', { id: 'kinds' }, kinds.map((kind) => h('option', { value: toField(kind) }))),
    // Enter needs a button. Nobody else does: each change is applied.
    h('button', { hidden: true }, 'Show'))
}

const usual = { order: 'newest', time: 'registered' }

function apply(event) {
  event.preventDefault()
  const chosen = new URLSearchParams()
  for (const [name, entered] of new FormData(event.currentTarget)) {
    const value = entered && ['since', 'until'].includes(name) ? new Date(entered).toISOString().replace('.000', '') : fromField(entered)
    if (value && value !== usual[name]) chosen.set(name, value)
  }
  // An unfinished process has no finish time.
  if (chosen.get('time') === 'ended' && chosen.get('status') === 'running') chosen.delete('status')
  // Unless the reader has chosen, the default for the new filter applies.
  if (event.target.name === 'roots' || new URLSearchParams(location.search).get('roots')) chosen.set('roots', chosen.get('roots') ?? '0')
  else chosen.delete('roots')
  // Enter in a field is a change and a submit.
  if (`?${chosen}` !== location.search) go(`processes?${chosen}`, { stay: true })
}
