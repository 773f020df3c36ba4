// @ts-check
// What the user may do, so that the pages offer nothing else. The node supplies the rules: see caller.go.

import { request, token } from './api.js'

/**
 * While the caller is unknown, everything is offered and the node decides.
 * @type {{name: string, role: string, answers_as?: string[] | null, calls: Record<string, boolean>, secret: string | null} | undefined}
 */
let caller

/** The last attempt to identify the caller was rejected, so its name is out of date. */
let rejected = false

/**
 * Asks the node once for each token. Without a token it asks every time, since another person may
 * have signed in at the proxy.
 * @returns {Promise<Error | undefined>} Why the node denies this caller everything, if it does.
 */
export async function identify() {
  const secret = token.get()
  if (caller?.secret !== secret) caller = undefined
  if (caller && secret) return
  try {
    const response = await request('caller.json', { signal: AbortSignal.timeout(5000) })
    const verified = await response.json()
    if (secret !== token.get()) return
    // Drafts, dialogs and cached responses belong to the previous person.
    if (caller && caller.name !== verified.name) location.reload()
    caller = { ...verified, secret }
    rejected = false
  } catch (thrown) {
    const error = /** @type {import('./api.js').CallError} */ (thrown)
    rejected ||= ['SessionEnded', 'PermissionDenied'].includes(error.code)
    // The page's own calls report a bad token, an ended session or an unreachable node.
    if (error.code === 'PermissionDenied') return error
  }
}

/** Returns a label and the names that the header shows. Only `holdfast dev --answer-as` has names without a caller. */
export function identity() {
  if (!caller || rejected || caller.secret !== token.get()) return { label: '', names: [] }
  return caller.name ? { label: 'Signed in as ', names: [caller.name] } : { label: 'Answering as ', names: caller.answers_as?.filter(Boolean) ?? [] }
}

/** @type {(method: string) => boolean} */
export const may = (method) => caller?.calls[method] ?? true

/** @type {(question: {approvers?: string[]}) => boolean} */
export const mayAnswer = ({ approvers = [] }) => may('AnswerJob') &&
  (!caller || approvers.length === 0 || (caller.answers_as ?? [caller.name]).some((name) => approvers.includes(name)))

/** @type {(budget: {locked?: boolean}) => boolean} */
export const mayRaise = ({ locked }) => may('RaiseBudget') && (!caller || !locked || caller.role === 'operator')

/** @type {Record<string, string>} The call without which each page is of no use. */
const pageCalls = {
  './': 'ListWorkers', inbox: 'ListQuestions', processes: 'SearchProcesses', process: 'GetProcessLease', failures: 'SearchProcesses',
  activity: 'Activity', workers: 'ListWorkers', schedules: 'ListSchedules', limits: 'ListLimits', locks: 'ListLocks',
  lock: 'GetProcessLease', bulks: 'ListBulks', nodes: 'ClusterStatus',
}

/** @type {(address: string) => boolean} */
export const mayOpen = (address) => may(pageCalls[address.split('?')[0]])
