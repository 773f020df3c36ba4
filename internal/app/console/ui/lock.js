// @ts-check
// The page of one lock or slot: its holder, its waiters and its earlier holders, with all names in full.

import { evict } from './actions.js'
import { call, isStale, now, read } from './api.js'
import { action } from './ask.js'
import { fact, h } from './dom.js'
import { processAddress } from './links.js'
import { mark } from './rows.js'
import { shellOperand, short, spaced } from './text.js'
import { instant, number, span } from './words.js'

/**
 * @typedef {{owner: {owner_id: string}, lease_token?: string, fencing_token: number, claimed_at_epoch_ms: number, expires_at_epoch_ms: number}} Lease
 * @typedef {{owner_id: string, fencing_token: number, claimed_at_ms: number, ended_at_ms: number, code?: string, message?: string}} PastLease
 *
 * @typedef {object} Data
 * @property {string} name
 * @property {import('./history.js').ProcessRecord} [record] A lock that has been deleted has none.
 * @property {Lease} [lease] Only a held lock has one.
 * @property {import('./locks.js').Lock} [listed] It has the waiters, which only the leader knows.
 * @property {string} [redirect]
 */

/** @param {URLSearchParams} params */
export const title = (params) => short(params.get('name') ?? 'Lock')
export const every = 1000

/**
 * @param {URLSearchParams} params
 * @returns {Promise<Data>}
 */
export async function load(params) {
  const name = params.get('name') ?? ''
  try {
    const [record, lease] = await Promise.all([read('GetProcess', { process_id: name }), read('GetProcessLease', { process_id: name })])
    if (!record.view.lock) return { name, redirect: processAddress(name) }
    const page = isStale() ? undefined : await call('ListLocks', { filter: { name } }).catch(() => undefined)
    return { name, record, lease: record.view.holder && lease, listed: page?.locks?.[0] }
  } catch (error) {
    if (/** @type {import('./api.js').CallError} */ (error).code === 'NotFound') return { name }
    throw error
  }
}

/** @type {(name: string) => Element} */
const fullName = (name) => h('bdi', {}, spaced(name))

/** @param {Data} data */
export function show(data) {
  const { name, record, lease, listed } = data
  /** @type {PastLease[]} */
  const past = record?.runs?.past_leases ?? []
  return [
    h('section', { class: 'lead process' },
      h('h1', {}, fullName(name)),
      h('p', {}, mark('lock'), h('span', {}, summary(data))),
      h('div', { class: 'actions' }, Boolean(lease?.lease_token) && action('ReleaseForRetry', 'Take from holder', null, () => evict(name, lease)))),
    record && h('dl', { class: 'figures', 'data-key': 'figures' },
      fact('Kind', fullName(record.identity.kind)),
      lease && [
        fact('Held since', instant(lease.claimed_at_epoch_ms)),
        fact('Fencing token', String(lease.fencing_token)),
        fact('Lease expires', `in ${span(lease.expires_at_epoch_ms - now())}, unless it is renewed`),
      ],
      fact('Temporary', listed?.temporary && 'deleted once it has been free for 10 s')),
    record?.status.state === 'running' && h('section', { class: 'owners', 'data-key': 'waiters' }, h('h2', {}, 'Waiters'), waiters(listed)),
    past.length > 0 && h('section', { class: 'owners', 'data-key': 'holders' }, h('h2', {}, 'Recent holders'), h('ol', {}, past.toReversed().map(pastHolder))),
  ]
}

/** @param {Data} data */
function summary({ name, record, lease }) {
  if (!record) {
    return ['No lock has this name now. A temporary lock is deleted once it has been free for 10 s. ',
      h('a', { href: `locks?prefix=${encodeURIComponent(name)}` }, 'List the locks and slots that begin with it'), '.']
  }
  if (record.status.state !== 'running') {
    return [`This lock is ${record.status.state}, and cannot be acquired until it is deleted. See `, h('code', {}, `holdfast process get ${shellOperand(name)}`)]
  }
  return lease ? ['Held by ', h('b', {}, fullName(lease.owner.owner_id)), ` for ${span(now() - lease.claimed_at_epoch_ms)}`] : 'Free'
}

/** @param {Data['listed']} listed */
function waiters(listed) {
  if (!listed) return h('p', { class: 'empty' }, 'Unknown: they could not be read from the leader.')
  const { waiters: first = [], waiter_count: total = 0 } = listed
  if (total === 0) return h('p', { class: 'empty' }, 'None.')
  return [
    h('ol', {}, first.map((waiter, i) => h('li', {}, h('b', {}, `${i + 1}. `, fullName(waiter.owner_id)), h('p', {}, `Waiting for ${span(now() - waiter.since_ms)}`)))),
    total > first.length && h('p', { class: 'more' }, `and ${number(total - first.length)} more`),
  ]
}

/** @param {PastLease} lease */
function pastHolder({ owner_id: owner, fencing_token: token, claimed_at_ms: from, ended_at_ms: to, code, message }) {
  const reason = code === 'lease_expired' ? 'it expired' : message
  const end = `${code ? 'Lost' : 'Released'} the lease after ${span(to - from)}${reason ? `: ${reason}` : ''}`
  return h('li', { 'data-key': `token ${token}` }, h('b', {}, fullName(owner)), h('p', {}, end), h('p', {}, `${instant(to)}, fencing token ${token}`))
}
