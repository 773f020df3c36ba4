// The limits, pauses, schedules and repairs that bear on what a page shows, a line for each.

import { readAll } from './api.js'
import { bulkLine } from './bulks.js'
import { h } from './dom.js'
import { keyInUse, limitLine } from './limits.js'
import { scheduleLine } from './schedules.js'
import { number } from './words.js'

// A token for some kinds may read none of these, and sees its pages without them.
const loadAll = async () => {
  const [limits, schedules = [], bulks = []] = await Promise.all([readAll('ListLimits', 'limits'), readAll('ListSchedules', 'schedules'), readAll('ListBulks', 'bulks')])
  return { limits, schedules, bulks: bulks.filter((bulk) => !bulk.ended_at_ms) }
}

// aroundAll has only what holds work up, or changes it now.
export async function aroundAll() {
  const { limits = [], schedules, bulks } = await loadAll()
  return section('Throttling, pauses and bulk operations',
    limits.filter((record) => record.paused || record.held_back > 0 || record.steps?.waiting > 0), schedules.filter((schedule) => schedule.paused || schedule.problem), bulks)
}

// aroundKind also has the keys that hold back the processes of the list.
export async function aroundKind(kind, records) {
  const { limits, schedules, bulks } = await loadAll()
  const keys = [...new Set([`kind/${kind}`, ...records.flatMap((record) => [...record.held_back_by ?? [], ...stepKeys(record)])])]
  // Only the description tells the kind of a bulk. One without a kind may change any.
  const mayChange = ({ description }) => !/(^|, )kind /.test(description) || `, ${description}, `.includes(`, kind ${kind}, `)
  return section('Limits, schedules and bulk operations', await limitsOf(keys.slice(0, mostLines), limits), schedules.filter((schedule) => schedule.kind === kind), bulks.filter(mayChange),
    limits ? Math.max(0, keys.length - mostLines) : 0)
}

const stepKeys = ({ step_waits: waits = [] }) => waits.filter((wait) => wait.type === 'limit').map((wait) => wait.name)

export async function aroundProcess(record) {
  const { id, identity, limit_keys: keys = [], status } = record
  const { limits, schedules } = await loadAll()
  const records = status.state === 'running' ? await limitsOf([...new Set([...keys, `kind/${identity.kind}`, ...stepKeys(record)])], limits) : []
  const madeIt = ({ name, kind }) => kind === identity.kind && id.startsWith(name) && /^(-by-hand)?-\d{8}T\d{6}Z/.test(id.slice(name.length))
  return section('Limits and schedule', records.filter((record) => record.limit || record.paused), schedules.filter(madeIt), [])
}

// limitsOf returns the records of keys, and of the paused prefixes above them. Each has its
// own pause only, so that its button ends the pause that it tells of.
async function limitsOf(keys, limits) {
  if (!limits) return []
  const own = await Promise.all(keys.map(async (key) => {
    const set = limits.find((record) => record.key === key && !record.each)
    return { key, running: 0, starts: 0, held_back: 0, ...set, ...await keyInUse(key), paused: set?.paused }
  }))
  return [...limits.filter((record) => record.each && record.paused && keys.some((key) => key.startsWith(record.key))), ...own]
}

const mostLines = 5

// unread counts the limits that were left out to save calls.
function section(title, limits, schedules, bulks, unread = 0) {
  const lines = [[limits, limitLine, 'limits', 'limits', unread], [schedules, scheduleLine, 'schedules', 'schedules'], [bulks, bulkLine, 'bulks', 'bulk operations']].flatMap(([records, line, href, name, more = 0]) => [
    ...records.slice(0, mostLines).map(line).map(({ key, text, button }) => h('li', { 'data-key': `${href} ${key}`, 'data-row': true }, h('p', {}, text), button)),
    records.length + more > mostLines && h('li', { 'data-key': href }, h('a', { href }, `and ${number(records.length + more - mostLines)} more ${name}`)),
  ]).filter(Boolean)
  return lines.length > 0 && h('section', { 'data-key': 'around' }, h('h2', {}, title), h('ul', { class: 'around' }, lines))
}
