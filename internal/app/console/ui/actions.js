// What an operator may do to a process. Each asks for a reason, which stays with
// the process.

import { call, now } from './api.js'
import { ask } from './ask.js'
import { field, h } from './dom.js'
import { parse } from './json.js'
import { repair, retry } from './repair.js'
import { fromField, short, toField } from './text.js'
import { cleanupMs, count, noun, span } from './words.js'

// actionsOf returns what can be done to a process now.
// method is the call whose roles may do it, which is narrower than AppendEvent or Batch. Only an operator and the holder get the lease token.
export function actionsOf(record, lease, history) {
  const id = record.id
  if (record.status.state === 'completed') return record.runs?.failure_of ? [] : [{ name: 'Retry', method: 'RetryJob', act: () => retry(record) }]
  if (record.status.state !== 'running') return [{ name: 'Repair', method: 'ContinueProcess', act: () => repair(record, history) }]
  const held = lease && lease.expires_at_epoch_ms > now()
  return [
    !held && (record.runs?.not_before_ms || record.runs?.parked) && { name: 'Release', method: 'UpdateProcess', act: () => runNow(id, noun(record)) },
    signals(record).length > 0 && { name: 'Signal', method: 'SignalJob', act: () => signal(record) },
    lease?.lease_token && record.view.phase !== 'queued' && { name: 'Take from worker', method: 'ReleaseForRetry', act: () => release(id, lease, noun(record)) },
    { name: 'Cancel', method: 'CancelJob', act: () => cancel(record, noun(record)) },
  ].filter(Boolean)
}

const cancel = ({ id, runs, policy, descendants }, job) => ask({
  title: `Cancel ${short(id)}?`,
  text: [
    `Requests cancellation of this ${job}.`,
    cleanupMs({ runs, policy }) ? `If it has started, it gets ${span(cleanupMs({ runs, policy }))} to clean up.` : 'If no worker is running it, it is canceled immediately.',
    descendants?.running && `This also cancels ${count(descendants.running, 'unfinished descendant')}.`,
  ].filter(Boolean).join(' '),
  button: `Cancel ${job}`, keep: `Keep ${job}`,
  act: ({ reason }, { id: key }) => call('AppendEvent', {
    process_id: id, request: { event_type: 'process.cancel_requested', payload: { reason }, replay: { key: `cancel:${key}` } },
  }),
})

const resumed = (id, reason, key) => ({ append_event: { process_id: id, request: { event_type: 'process.resumed', payload: { reason }, replay: { key: `resumed:${key}` } } } })

const runNow = (id, job) => ask({
  title: `Release ${short(id)}?`,
  text: `Cuts short the delay, backoff or suspension of this ${job}, so that the next available worker runs it. Limits and pauses still apply.`,
  button: `Release ${job}`,
  act: ({ reason }, session) => call('Batch', { operations: [{ update_process: { process_id: id, not_before: {} } }, resumed(id, reason, session.id)], session }),
})

const release = (id, lease, job) => take(id, lease, job,
  `The current attempt counts as failed, and the worker’s later writes to this ${job} are rejected. If attempts remain, another worker takes over.`)

export const evict = (id, lease) => take(id, lease, 'lock', 'The first waiter gets this lock at once, with a higher fencing token. Without a waiter, it becomes free.')

const take = (id, lease, what, effect) => ask({
  title: `Take ${short(id)} from ${short(lease.owner.owner_id)}?`,
  text: `${effect} ${short(lease.owner.owner_id)} may keep acting until a renewal fails, and without a connection until its lease would have expired: up to one TTL after you confirm.`,
  button: `Take ${what}`,
  // The cluster ignores the release of a lease that has ended.
  async verify() {
    const current = await call('GetProcessLease', { process_id: id })
    if (current?.lease_token !== lease.lease_token) throw new Error(`That lease has ended, so nothing was taken. Close this dialog to see who holds the ${what} now.`)
  },
  act: ({ reason }) => call('ReleaseForRetry', {
    completion: { process_id: id, lease_token: lease.lease_token }, failure: { code: 'released', message: reason },
  }),
})

// signals are the types of events that others may send to a process.
const signals = (record) => record.event_types.filter((type) => !type.name.startsWith('process.') && !['work.step', 'work.progress'].includes(type.name)).map((type) => type.name)

export const valueField = (text) => field('Value (JSON)', h('textarea', { name: 'value', rows: 2, required: true, spellcheck: 'false', placeholder: 'true' }, text))

export function typedValue(text) {
  try {
    return parse(text)
  } catch {
    throw new Error('The value is not valid JSON. Check its commas, and that strings have double quotes.')
  }
}

function signal(record) {
  const types = signals(record)
  const named = types.includes('work.signal')
  return ask({
    title: `Send a signal to ${short(record.id)}`,
    text: `Sends one signal to this ${noun(record)}. The signal is buffered until the ${noun(record)} waits for it.`,
    button: 'Send',
    fields: [
      named ? field('Name', h('input', { name: 'name', required: true, autocomplete: 'off', placeholder: 'approve' }))
        : field('Type', h('select', { name: 'type' }, types.map((type) => h('option', { value: toField(type) }, type)))),
      valueField('true'),
    ],
    act({ name, type, value, reason }, { id: key }) {
      let payload = typedValue(value)
      if (named) payload = { name, value: payload, reason }
      return call('AppendEvent', { process_id: record.id, request: { event_type: named ? 'work.signal' : fromField(type), payload, replay: { key: `signal:${key}` } } })
    },
  })
}
