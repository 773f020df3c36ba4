// The limits and pauses: how full each key is, and how much work waits for it.

import { ask } from './actions.js'
import { call, now, read } from './api.js'
import { fact, h } from './dom.js'
import { ago, author, count, number, span } from './words.js'

export const title = () => 'Limits'
export const every = 3000

const pageSize = 100

export async function load(params) {
  const page = { size: pageSize, token: params.get('page') ?? '' }
  const answer = await (params.has('prefix') ? read('ListLimitKeys', { prefix: params.get('prefix'), page }) : read('ListLimits', { page }))
  return { records: answer.limits ?? answer.keys, next: answer.next_page_token }
}

export function show({ records, next }, params) {
  const prefix = params.get('prefix')
  return [
    h('section', { class: 'lead short' }, h('h1', {}, prefix === null ? 'Limits' : `Keys in use${prefix && `: ${prefix}…`}`),
      h('p', {}, 'A job is handed out while all its keys have room. See ', h('a', { href: keysAddress('kind/') }, 'the kinds'), ' or ', h('a', { href: keysAddress('') }, 'all keys in use'), ' to pause one.')),
    records.length > 0 ? h('section', { class: 'cards' }, records.map(card))
      : h('p', { class: 'empty' }, 'There are none. ', prefix === null && [h('code', {}, 'holdfast limit set'), ' makes one.']),
    next && h('p', { class: 'more' }, h('a', { href: `limits?${new URLSearchParams({ ...Object.fromEntries(params), page: next })}`, rel: 'next' }, `The next ${pageSize}`)),
  ]
}

const keysAddress = (prefix) => `limits?prefix=${encodeURIComponent(prefix)}`

// exactly says a time without rounding: "1 min", "90 s".
const exactly = (ms) => span(ms) === span(ms - 1) || ms < 1000 ? `${ms / 1000} s` : span(ms)

function card(record) {
  const { key, each, limit, paused } = record
  const of = (present, most) => each ? `at most ${number(most)}` : `${number(present)} of ${number(most)}`
  return h('article', { 'data-key': `${key} ${each}`, 'data-row': true },
    h('h2', {}, each ? [h('a', { href: keysAddress(key) }, key), h('span', {}, 'for each key')] : key),
    paused && h('p', { class: 'alarm' }, `Paused by ${author(paused.by)}, ${ago(paused.at_ms, now())}${paused.reason ? `: ${paused.reason}` : ''}`),
    h('dl', {},
      limit?.running === undefined ? !each && fact('Running', number(record.running)) : fact('Running', of(record.running, limit.running)),
      limit?.starts > 0 && fact('Starts', `${of(record.starts, limit.starts)} in ${exactly(limit.per_ms)}`),
      record.held_back > 0 && fact('Held back', `${number(record.held_back)}, the oldest for ${span(now() - record.oldest_held_back_ms)}`),
      limit && fact('Set by', `${author(record.set_by ?? {})}, ${ago(record.set_at_ms, now())}`)),
    h('div', { class: 'actions' }, h('button', { type: 'button', onclick: () => paused ? resume(record) : pause(record) }, paused ? 'Resume' : 'Pause')))
}

const pause = ({ key, each, running }) => ask({
  title: `Pause ${key}?`,
  text: `No job with ${each ? 'such a' : 'this'} key is handed out until it is resumed. ${each ? 'Running jobs go' : count(running, 'running job goes', 'running jobs go')} on.`,
  button: 'Pause it', keep: 'Leave it',
  act: ({ reason }) => call('PauseLimit', { target: { key, each }, reason }),
})

const resume = ({ key, each, held_back: held }) => ask({
  title: `Resume ${key}?`,
  text: `${each ? 'Waiting jobs are' : count(held, 'waiting job is', 'waiting jobs are')} handed out, as far as limits allow. The pause of a shorter prefix stays.`,
  button: 'Resume it', reason: false,
  act: () => call('ResumeLimit', { target: { key, each } }),
})
