// @ts-check
// The dialog that runs a finished job again. It shows the cluster's plan for each choice before anything changes.

import { call, now } from './api.js'
import { ask, rejection } from './ask.js'
import { field, h, update } from './dom.js'
import { processAddress } from './links.js'
import { fromField, shellOperand, short, spaced, toField } from './text.js'
import { count, failure, firstFew, hasTurns, noun, number, within } from './words.js'

/**
 * @typedef {import('./history.js').History} History
 * @typedef {import('./history.js').ProcessRecord} ProcessRecord
 * @typedef {import('./ask.js').Values} Values
 * @typedef {{plan: unknown, facts?: string}} Preview The facts are what the plan says, without the times.
 */

/** As registry.MaxRerunNames. */
const maxRerunNames = 100

/** The labels have the CLI's words, which the cluster uses when it rejects a repair. */
const ways = {
  continue: 'Continue',
  restart: 'Restart',
  from: 'Repeat from a step (--from)',
  copy: 'Retry as a copy',
}

/** @type {(name: string, text: unknown, props?: object) => Element} */
const checkbox = (name, text, props) => h('label', { class: 'check' }, h('input', { type: 'checkbox', name, ...props }), h('span', {}, text))

/** @param {object} [props] */
const againField = (props) => checkbox('again', 'Copy it even if finished work runs again, or it has been retried (--again)', props)

const onceField = () => checkbox('once', 'Also repeat at-most-once jobs and steps (--include-once)')

export const rerunField = () => field('Calls to run again (--rerun): one name per line, and * matches any text', h('textarea', { name: 'rerun', rows: 1, spellcheck: 'false' }))

/**
 * Returns the ticked and the typed names. Without any, it returns undefined, so that the request omits the field.
 * @param {Values} values
 */
export function rerunOf(values) {
  const ticked = Object.keys(values).filter((name) => name.startsWith('failure-')).map((name) => values[name])
  const typed = (values.rerun ?? '').split('\n').map(fromField).filter(Boolean)
  const names = [...ticked, ...typed]
  return names.length > 0 ? { names } : undefined
}

/** @param {Values} values */
function continuationOf(values) {
  const how = { include_once: Boolean(values.once), force: values.force ? true : undefined, reason: values.reason }
  if (values.way === 'restart') return { ...how, restart: true }
  if (values.way !== 'from') return { ...how, rerun: rerunOf(values) }
  const from = fromField(values.from)
  if (!from) throw new Error('Enter the path of a step or scope, such as order/charge.')
  return { ...how, from }
}

/** @type {(path: string, history: History) => string} */
const callName = (path, { titles }) => titles.has(path) ? `${short(titles.get(path))} (${short(path)})` : short(path)

/**
 * Offers the failures outside a job's verdict. The preview cannot supply them, since it may be rejected until one is ticked.
 * @param {ProcessRecord} record
 * @param {History} history
 */
function handledFailures(record, history) {
  const verdict = new Set(record.status.await_output?.raw?.workflow?.discard)
  const handled = history.recordedFailures().filter(({ sequence }) => !verdict.has(sequence))
  if (handled.length === 0) return ''
  const boxes = handled.slice(0, maxRerunNames).map(({ name, line }, i) => {
    const disabled = name.includes('*') // it cannot be escaped, and a tick must select one call
    const outcome = line.kind === 'interrupted' ? h('em', {}, 'given up: it may have taken effect, or been replaced') : short(failure(line.error ?? {}), 96)
    const note = h('small', {}, outcome, disabled && '. Its * can match other calls too: type the name below, and check the plan.')
    return checkbox(`failure-${i}`, [h('bdi', {}, spaced(name)), ' ', note], { value: name, disabled })
  })
  return h('fieldset', {}, h('legend', {}, 'Handled failures to run again', handled.length > boxes.length && ` (the first ${boxes.length} of ${number(handled.length)})`), boxes)
}

/**
 * @param {any} plan A registry.ContinuePlan.
 * @param {History} history
 */
function planLines(plan, history) {
  const { discarded = 0, discarded_failures: failures = 0, discarded_finished: finished = 0, kept = 0, kept_failures: staying = 0 } = plan
  const open = discarded - failures - finished
  const parts = [failures > 0 && count(failures, 'failure'), finished > 0 && count(finished, 'result'), open > 0 && count(open, 'unfinished call')].filter(Boolean)
  /** @type {(paths: string[], total: number) => string} */
  const calls = (paths, total) => firstFew(paths.map((path) => callName(path, history)), total)
  /** @type {(question: {name: string, approvers?: string[]}) => string} */
  const question = ({ name, approvers = [] }) => `${callName(name, history)} (${approvers.length > 0 ? `approvers: ${approvers.join(', ')}` : 'any approver'})`
  return [
    h('b', {}, `Discards ${firstFew(parts) || 'nothing'}, keeps ${count(kept, 'result')}${staying > 0 ? ` and ${count(staying, 'failure')}` : ''}.`),
    discarded > 0 && `Runs again: ${calls(plan.discarded_names, discarded)}.`,
    staying > 0 && `Stays failed: ${calls(plan.kept_failure_names, staying)}.`,
    plan.reopened > 0 && `Asks again: ${firstFew(plan.questions.map(question), plan.reopened)}.`,
    plan.new_keys ? 'It keeps its ID, and gets new idempotency keys.' : 'It keeps its ID and its idempotency keys.',
  ]
}

/**
 * @param {History} history
 * @param {Values} values
 * @returns {Promise<Preview>}
 */
async function previewContinue(history, values) {
  const { plan, children, handled, handled_by: ancestor, not_before_ms: due } = await call('PreviewContinue', { process_id: history.id, how: continuationOf(values) })
  const lines = [
    ...planLines(plan, history),
    children > 0 && `${count(children, 'child is', 'children are')} continued with it.`,
    handled.length > 0 && `The failure of ${firstFew(handled.map((/** @type {string} */ id) => short(id)))} is kept, because it was handled.`,
    due > 0 && `It keeps its delay, and is ready ${within(due, now())}.`,
    ...plan.warnings ?? [],
    ancestor && `${short(ancestor)} has proceeded without it and may have done the work another way.`,
  ]
  return { plan: lines.map((line) => line && h('p', {}, line)), facts: JSON.stringify([plan, children, handled, ancestor]) }
}

/**
 * Previews without the override first, so that the operator sees the risk that it accepts.
 * @type {(history: History, values: Values) => Promise<Partial<Preview> & {risk?: Error}>}
 */
const previewChoice = (history, values) => previewContinue(history, { ...values, force: '' }).catch(async (risk) => {
  if (risk.field !== 'force') throw risk
  return { ...values.force ? await previewContinue(history, values) : {}, risk }
})

/**
 * Returns a button that chooses the first command of a rejection, which is the safest.
 * @type {(risk: Error, history: History, select: HTMLSelectElement) => unknown}
 */
function safeRepair({ message }, history, select) {
  const [command = '', way] = /`holdfast job (restart|continue) .*?`/.exec(message) ?? []
  const undo = history.recordedFailures().find(({ name }) => command.endsWith(`--rerun ${shellOperand(name)}\``))?.name
  function onclick() {
    select.form?.reset()
    select.value = way
    if (undo && select.form) select.form.rerun.value = toField(undo)
    select.dispatchEvent(new Event('input', { bubbles: true }))
    select.focus()
  }
  return (undo || way === 'restart') && h('button', { type: 'button', class: 'strong', onclick }, undo ? `Finish the undo ${short(undo)}` : 'Restart instead')
}

/** @param {ProcessRecord} record */
function previewCopy({ id, status, runs, unique, budget, budgets }) {
  const succeeded = status.state === 'completed'
  const sentences = [
    'Creates a copy with the same input and a new ID. The original is unchanged.',
    `Its signals and answers are not copied${unique && !succeeded ? ', except the signals of signal-or-submit' : ''}.`,
    budget && 'The copy gets a new budget of the initial size.',
    budgets?.some((/** @type {{process_id: string}} */ other) => other.process_id !== id) && 'The budgets of its ancestors do not limit the copy.',
    runs?.not_before_ms && `The copy keeps the delay, and is ready ${within(runs.not_before_ms, now())}.`,
    !succeeded && 'Without --again, if its work is already running or has succeeded, that is shown instead.',
  ]
  return [h('p', {}, h('b', {}, 'Runs every step again with new idempotency keys, so their effects may happen twice.')), h('p', {}, sentences.filter(Boolean).join(' '))]
}

/** @type {(record: ProcessRecord, values: Values, key: string) => Promise<string>} */
async function copy({ id }, { reason, again, once }, key) {
  const request = { job_id: id, again: Boolean(again), include_once: Boolean(once), reason, request_id: key }
  const { job } = await call('RetryJob', request)
  return processAddress(job.id)
}

/**
 * A completed job has nothing to repair, and can only be copied.
 * @param {ProcessRecord} record
 */
export const retry = (record) => ask({
  title: `Retry ${short(record.id)}?`,
  text: async () => previewCopy(record),
  button: `Retry ${noun(record)}`,
  fields: [againField({ required: true }), onceField()],
  act: (values, session) => copy(record, values, session.id),
})

/**
 * @param {ProcessRecord} record
 * @param {History} history
 */
export function repair(record, history) {
  const reruns = h('div', {})
  const start = h('div', { hidden: true }, field('Step or scope', h('input', { name: 'from', autocomplete: 'off', spellcheck: 'false' })))
  const another = h('div', { hidden: true }, againField())
  const override = h('div', {})
  const offered = Object.entries(ways).filter(([way]) => way !== 'copy' || !record.runs?.failure_of)
  const select = /** @type {HTMLSelectElement} */ (h('select', { name: 'way' }, offered.map(([value, text]) => h('option', { value }, text))))
  function onChoice() {
    reruns.toggleAttribute('hidden', select.value !== 'continue')
    start.toggleAttribute('hidden', select.value !== 'from')
    another.toggleAttribute('hidden', select.value !== 'copy')
    override.replaceChildren() // an override is for one rejection
  }
  if (hasTurns(record)) {
    // A long history may still be loading.
    Promise.allSettled([history.more && history.reading]).then(() => reruns.append(handledFailures(record, history), rerunField()))
  }
  /** @type {string | undefined} */
  let shown
  ask({
    title: `Repair ${short(record.id)}?`,
    async text(values) {
      if (values.way === 'copy') return { plan: previewCopy(record), button: `Retry ${noun(record)}` }
      const { plan, facts, risk } = await previewChoice(history, values)
      shown = facts
      if (!values.force) update(override, risk && checkbox('force', 'Override: I have checked that this repair is safe (--force)'))
      if (!risk) return { plan, button: `${values.way === 'restart' ? 'Restart' : 'Continue'} ${noun(record)}` }
      if (plan) return { plan: [rejection(risk), plan], button: 'Override and continue' }
      return { plan: [rejection(risk), safeRepair(risk, history, select)], rejected: true }
    },
    button: `Repair ${noun(record)}`,
    choices: [h('div', { oninput: onChoice }, field('How', select), reruns, start, another, onceField()), override],
    async verify(values) {
      const { life } = await call('GetProcess', { process_id: record.id })
      const same = life === record.life && (values.way === 'copy' || (await previewChoice(history, values)).facts === shown)
      if (!same) throw new Error(`This ${noun(record)} has changed, so it was not repaired. Close this dialog, and review it again.`)
    },
    act: (values, session) => values.way === 'copy' ? copy(record, values, session.id) : call('ContinueProcess', { process_id: record.id, how: continuationOf(values), session }),
  })
}
