// @ts-check
// What to do about a job whose replay fails. `holdfast job get` gives the same advice.

import { h } from './dom.js'
import { shellOperand } from './text.js'
import { failing } from './words.js'

/** @param {import('./history.js').ProcessRecord} record */
export function replayAdvice(record) {
  const code = record.status.state === 'running' && failing(record).attempt?.code
  if (code === 'replay_restarted') {
    return h('p', {}, 'The handler’s own timeouts keep firing during its replay. Move delays into steps, lengthen the timeouts, or reduce the load on the worker.')
  }
  if (code !== 'replay_diverged' || record.runs.lenient) return false
  return h('p', {}, h('span', {},
    'Its replay has diverged. Deploy code that makes the recorded calls, and the job recovers by itself. To let it take the new path, which may repeat or skip effects, run ',
    h('code', {}, `holdfast job release --lenient ${shellOperand(record.id)}`)))
}
