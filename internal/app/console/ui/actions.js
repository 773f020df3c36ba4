// What an operator may do to a process. Each asks for a reason, which stays with
// the process.

import { call, now } from './api.js'
import { ask, random } from './ask.js'
import { field, h } from './dom.js'
import { parse } from './json.js'
import { processAddress } from './rows.js'
import { fromField, shellOperand, short, toField } from './text.js'
import { count, list, noun, span, within } from './words.js'

const names = (all) => list(all.map((name) => short(name)))

// actionsOf returns what can be done to a process now. titles has the display names of its steps.
export function actionsOf(record, lease, titles) {
  const id = record.id
  if (record.status.state !== 'running') {
    return [record.status.state !== 'completed' && { name: 'Continue', act: () => goOn(id, noun(record), titles) }, { name: 'Retry', act: () => again(record) }].filter(Boolean)
  }
  const held = lease && lease.expires_at_epoch_ms > now()
  return [
    !held && (record.runs?.not_before_ms || record.runs?.parked) && { name: 'Release', act: () => runNow(id, noun(record)) },
    signals(record).length > 0 && { name: 'Signal', act: () => signal(record) },
    lease && record.view?.phase !== 'queued' && { name: 'Take from worker', act: () => release(id, lease, noun(record)) },
    { name: 'Cancel', act: () => cancel(record, noun(record)) },
  ].filter(Boolean)
}

const goOn = (id, job, titles) => ask({
  title: `Continue ${short(id)}?`,
  async text() {
    const { kept, children, handled, handled_by: ancestor, not_before_ms: due } = await call('PreviewContinue', { process_id: id })
    return [
      `Starts a new generation of this ${job}. It keeps its ID${kept.length > 0 ? `, and ${list(kept.map((path) => titles.get(path) ?? path))}` : ''}. Its attempt count is reset.`,
      due ? `It keeps its delay, and is ready ${within(due, now())}.` : 'It is ready immediately.',
      children > 0 && `${count(children, 'child is', 'children are')} continued with it.`,
      handled.length > 0 && `The failure of ${names(handled)} is kept, because this ${job} has handled it.`,
      ancestor && `Warning: ${short(ancestor)} has proceeded without it and may have done the work another way.`,
    ].filter(Boolean).join(' ')
  },
  button: `Continue ${job}`,
  act: ({ reason }) => call('ContinueProcess', { process_id: id, how: { reason } }),
})

const cancel = ({ id, policy, descendants }, job) => ask({
  title: `Cancel ${short(id)}?`,
  text: [
    `Requests cancellation of this ${job}.`,
    policy?.cleanup_ms ? `If it has started, it gets ${span(policy.cleanup_ms)} to clean up.` : 'If no worker is running it, it is canceled immediately.',
    descendants?.running && `This also cancels ${count(descendants.running, 'unfinished descendant')}.`,
  ].filter(Boolean).join(' '),
  button: `Cancel ${job}`, keep: `Keep ${job}`,
  act: ({ reason }, key) => call('AppendEvent', {
    process_id: id, request: { event_type: 'process.cancel_requested', payload: { reason }, replay: { key: `cancel:${key}` } },
  }),
})

const resumed = (id, reason, key) => ({ append_event: { process_id: id, request: { event_type: 'process.resumed', payload: { reason }, replay: { key: `resumed:${key}` } } } })

const runNow = (id, job) => ask({
  title: `Release ${short(id)}?`,
  text: `Cuts short the delay, backoff or suspension of this ${job}, so that the next available worker runs it. Limits and pauses still apply.`,
  button: `Release ${job}`,
  act: ({ reason }, key) => call('Batch', { operations: [{ update_process: { process_id: id, not_before: {} } }, resumed(id, reason, key)] }),
})

const release = (id, lease, job) => ask({
  title: `Take ${short(id)} from ${short(lease.owner.owner_id)}?`,
  text: `The current attempt counts as failed, and the worker’s later writes to this ${job} are rejected. If attempts remain, another worker takes over.`,
  button: `Take ${job}`,
  act: ({ reason }) => call('ReleaseForRetry', {
    completion: { process_id: id, lease_token: lease.lease_token }, failure: { code: 'released', message: reason },
  }),
})

function again(record) {
  const succeeded = record.status.state === 'completed'
  const unique = random(3)
  const due = record.runs?.not_before_ms
  return ask({
    title: `Retry ${short(record.id)}?`,
    text: 'Creates a copy with the same input and a new ID, which runs every step again. The original is unchanged.' +
      (record.budget ? ' The copy gets a new budget of the initial size.' : '') +
      (record.budgets?.some((budget) => budget.process_id !== record.id) ? ' The budgets of its ancestors do not limit the copy.' : '') +
      (due ? ` The copy keeps the delay, and is ready ${within(due, now())}.` : '') + (succeeded ? '' : ' If its work is already running or has succeeded, that is shown instead.'),
    button: `Retry ${noun(record)}`,
    fields: succeeded ? [] : [h('label', { class: 'check' }, h('input', { type: 'checkbox', name: 'another', value: '1' }), h('span', {}, 'Start another copy, regardless of earlier retries'))],
    async act({ reason, another }, key) {
      // The record has only a placeholder for a large input.
      if (record.large_input) throw new Error(`The console cannot copy a large input. Run: holdfast job retry ${shellOperand(record.id)}`)
      if (record.parent && !record.parent.detached && !succeeded && !another) {
        throw new Error('Its parent would never read a copy, and might repeat its work. Continue the parent instead, or select “Start another copy”.')
      }
      const registration = registrationOf(record)
      const { id, caused_by, earlier } = succeeded ? { id: `${record.id}-${unique}`, caused_by: causeOf(record.id) } : await nextRetry(record, another && unique)
      if (earlier) return processAddress(earlier.id)
      Object.assign(registration, { id, provenance: { ...record.provenance, caused_by } }, due && { not_before: { at_ms: due } })
      if (registration.unique) {
        // Another process may hold the key. The copy then does not exist, and cannot have the note.
        const copy = await call('RegisterProcess', { registration })
        if (copy.id !== id) return processAddress(copy.id)
      }
      await call('Batch', { operations: [{ register_process: { registration } }, resumed(id, reason, key)] })
      return processAddress(id)
    },
  })
}

// recordOnly are the members of a record that its registration does not have.
const recordOnly = [
  'registration_hash', 'created_at_ms', 'updated_at_ms', 'external_ref', 'first_started', 'abandon_request', 'wait', 'status', 'life', 'revision', 'runs', 'ended_at_ms',
  'held_back_by', 'descendants', 'serial_wait', 'merged', 'suspect', 'past_lives', 'large_result', 'view', 'budgets', 'step_waits',
]

const registrationOf = ({ parent, debounce, ...record }) => Object.fromEntries(Object.entries(record).filter(([name]) => !recordOnly.includes(name)))

const causeOf = (id) => ({ type: 'process', process_id: id })

// nextRetry says what the next retry of a process is called that did not succeed, or
// finds an earlier one that makes it needless: as `holdfast process retry` does.
async function nextRetry(record, unique) {
  const mark = '-retry-'
  const cause = record.provenance?.caused_by
  const first = cause?.type === 'process' && record.id.startsWith(cause.process_id + mark) ? cause.process_id : record.id
  const caused_by = causeOf(first)
  if (unique) return { id: `${first}${mark}r${unique}`, caused_by } // the letter tells it from the number of a retry
  const original = await call('GetProcess', { process_id: first }).catch((error) => {
    if (error.code !== 'NotFound') throw error
  })
  const records = await retriesOf(first, first + mark)
  const numbers = records.map(({ id }) => id.slice((first + mark).length)).filter((end) => /^\d{1,9}$/.test(end)).map(Number)
  return {
    id: first + mark + (Math.max(0, ...numbers) + 1), caused_by,
    earlier: [original, ...records].find((other) => other?.identity.kind === record.identity.kind && ['running', 'completed'].includes(other.status.state)),
  }
}

async function retriesOf(id, prefix, token = '') {
  const page = await call('ListProcesses', { filter: { status: 'any', caused_by: id, id_prefix: prefix }, page: { token } })
  return page.next_page_token ? [...page.records, ...await retriesOf(id, prefix, page.next_page_token)] : page.records
}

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
    act({ name, type, value, reason }, key) {
      let payload = typedValue(value)
      if (named) payload = { name, value: payload, reason }
      return call('AppendEvent', { process_id: record.id, request: { event_type: named ? 'work.signal' : fromField(type), payload, replay: { key: `signal:${key}` } } })
    },
  })
}
