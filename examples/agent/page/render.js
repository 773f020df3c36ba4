// @ts-check

/**
 * @typedef {{call: {tool: string, argument: string}, state: string, bytes?: number}} Tool
 * @typedef {{number: string, deadline: string}} Approval
 * @typedef {{task: {question: string}, state: string, error?: string, tools: Tool[], approval?: Approval}} Run
 */

/** @type {Record<string, string>} */
const labels = {
  running: 'Working',
  asking: 'Needs approval',
  published: 'Published',
  rejected: 'Rejected',
  expired: 'Not approved in time',
  cancelled: 'Stopped',
  failed: 'Failed',
}

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id))

/**
 * @param {string} job
 * @param {Run} run
 */
export function showRun(job, run) {
  const state = run.approval ? 'asking' : run.state
  byId('run').hidden = false
  byId('run').dataset.state = state
  byId('state').textContent = labels[state] ?? state
  byId('job').textContent = job
  byId('question').textContent = run.task.question
  byId('tools').replaceChildren(...run.tools.map(toolRow))
  byId('stop').hidden = run.state !== 'running'
  byId('approval').hidden = !run.approval
  if (run.approval) {
    const seconds = Math.max(0, Math.ceil((Date.parse(run.approval.deadline) - Date.now()) / 1000))
    byId('countdown').textContent = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, '0')}`
  }
  if (run.error) byId('error').textContent = run.error
}

/** @param {Tool} tool */
function toolRow({ call, state, bytes = 0 }) {
  const size = bytes < 1e6 ? `${bytes} bytes` : `${(bytes / 1e6).toFixed(1)} MB`
  const row = document.createElement('li')
  row.dataset.state = state
  for (const text of [call.tool, call.argument, state === 'completed' ? size : state]) {
    row.appendChild(document.createElement('span')).textContent = text
  }
  return row
}

/** @param {{tokens: number, repeats: number}[]} charges */
export function showBill(charges) {
  const tokens = charges.reduce((sum, charge) => sum + charge.tokens, 0)
  const repeats = charges.reduce((sum, charge) => sum + charge.repeats, 0)
  byId('bill').textContent = `Paid calls: ${charges.length} (${tokens} tokens) · Free repeats: ${repeats}`
}
