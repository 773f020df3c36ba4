// @ts-check
// What has gone wrong in a job's replay, and what to do. `holdfast job get` gives the same advice.

import { h } from './dom.js'
import { shellOperand, short } from './text.js'
import { failing, firstFew, hasTurns } from './words.js'

/**
 * A failure has only a code and a message, so the two calls are taken from the message, as the Go worker,
 * the Python SDK, its agents and the TypeScript SDK word it. For any other, the panel still has the message.
 */
const wordings = [
  /^expected (?<recorded>.+?)(?: in turn \d+)?, but found (?<made>.+?)\. [A-Z]/,
  /^the replay found (?<made>.+), and (?<recorded>.+) is missing: /,
  /^the replay (?<made>.+), but did not (?<recorded>.+) as recorded/,
  /^the replay (?<made>called .+) instead of (?<recorded>the recorded .+): if an agent/,
  /^(?:the handler|step ".+") did not (?<recorded>.+) as it had before, but (?<made>.+?)(?:; the replay may need a longer attempt timeout)?(?:\. If the finished step|$)/,
]

/**
 * Shows a call by its path alone, and anything else in the worker's words.
 * @param {string} words
 */
function callView(words) {
  const path = /^(?:the new call|the recorded(?: call)?|call|called) (["'])(.*)\1$/.exec(words)?.[2]
  return path ? h('code', {}, path) : words
}

/** @param {string} message */
function bothCalls(message) {
  const calls = wordings.map((wording) => wording.exec(message)?.groups).find(Boolean)
  return calls && h('dl', { class: 'calls' },
    h('div', {}, h('dt', {}, 'Recorded'), h('dd', {}, callView(calls.recorded))),
    h('div', {}, h('dt', {}, 'In the replay'), h('dd', {}, callView(calls.made))))
}

/** @type {(title: string, ...content: unknown[]) => Element} */
const advice = (title, ...content) => h('section', { class: 'advice', 'data-key': 'advice' }, h('h2', {}, title), content)

/**
 * @param {import('./history.js').ProcessRecord} record
 * @param {import('./history.js').History} history
 */
export function replayAdvice(record, history) {
  const command = (/** @type {string} */ words) => h('code', {}, `holdfast job ${words} ${shellOperand(record.id)}`)
  const { await_output: output } = record.status
  // A job with causes has the code of one of them, which may be a child.
  const { code, message = '' } = (output ? !output.raw?.causes && output : failing(record).attempt) || {}
  if (record.runs?.journal === 'trace' && !output && !['replay_diverged', 'replay_restarted'].includes(code)) {
    return advice('Only a worker of 0.7.0 can replay this job',
      h('p', {}, 'If a deploy has changed the handler’s calls, correct the code and run ', command('release'), '. Otherwise, keep one such worker running until the job has finished.'),
      h('p', {}, 'Or let a newer worker finish the job by the names of its calls, which may repeat or skip effects: ', command('release --lenient')))
  }
  if (code === 'replay_restarted' && !output) {
    return advice('The replay keeps restarting',
      h('p', {}, 'The handler’s own timeouts keep firing during its replay. Move delays into steps, lengthen the timeouts, or reduce the load on the worker.'))
  }
  const retrying = failing(record).attempt && !record.runs.cancellation && !['replay_diverged', 'not_deterministic'].includes(code)
  if (retrying && hasTurns(record) && history.failures.size > 0) {
    const names = history.recordedFailures().map(({ name }) => name)
    return advice('Retries do not run recorded failures again',
      h('p', {}, `Recorded failures: ${short(firstFew(names), 300)}.`),
      h('p', {}, 'To run one again that no other call has replaced, use ', command('cancel --force'), ', and then tick it under Repair, or run ', command('continue --rerun NAME')))
  }
  if (code !== 'replay_diverged' || record.runs?.lenient) return false
  const remedies = output
    ? [['This job runs at most once, so it is not retried. Branch on its version so that it makes the recorded calls, or roll back. Then run ', command('continue --include-once')]]
    : [
        hasTurns(record) && 'If the error says what to do, follow that first.',
        'Raise the handler’s version and branch on the job’s version, so that this job makes its recorded calls, or roll back. The job then recovers by itself.',
        ['Or let it take the new path, which may repeat or skip effects: ', command('release --lenient')],
        ['If it has undone its work, as with a refund, and every undo has succeeded, instead run ', command('cancel --force'), ' and then ', command('restart')],
      ]
  return advice('The replay has diverged', bothCalls(message), remedies.map((remedy) => remedy && h('p', {}, remedy)))
}
