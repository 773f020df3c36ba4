// @ts-check
// A job's stream "log", of which the panel shows the lines of the selected row.

import { call } from './api.js'
import { h } from './dom.js'
import { partView, sourceName, Transcript } from './transcript.js'
import { number } from './words.js'

/** @typedef {import('./transcript.js').Part} Part */

export const logStream = 'log'

const mostShownParts = 1000
/** A stream has at most 1 MiB, and a response 256 KiB. A job that logs faster is caught up with later. */
const mostReads = 8

export class Log {
  /** Each step has parts of its own, so only the size of the stream limits them. */
  transcript = new Transcript(Infinity)
  /** Whether the cluster has no streams, or the token may not read them. */
  absent = false
  problem = ''

  /** @param {import('./history.js').ProcessRecord} record */
  constructor({ id, life }) {
    /** @type {string} */
    this.id = id
    /** @type {number} */
    this.life = life
  }

  /** Reads the new text, and reports whether there is anything new to show. */
  async catchUp() {
    const { transcript, problem } = this
    if (transcript.following || transcript.ended || this.absent) return false
    transcript.following = true
    let changed = false
    try {
      for (let reads = 0; reads < mostReads && !transcript.ended; reads++) {
        const { chunks = [], cursor, state } = await call('ReadStream', { job_id: this.id, stream: logStream, cursor: transcript.cursor })
        for (const chunk of chunks) transcript.add(chunk)
        transcript.trim()
        Object.assign(transcript, { cursor, ended: state !== 'running' })
        if (chunks.length === 0) break
        changed = true
      }
      this.problem = ''
    } catch (error) {
      const { code, message } = /** @type {Error & {code: string}} */ (error)
      this.absent = ['PermissionDenied', 'NotFound', 'InvalidArgument'].includes(code)
      this.problem = this.absent ? '' : message
    }
    transcript.following = false
    return changed || problem !== this.problem
  }

  /**
   * Shows the lines of a step or scope and of the steps inside it, or returns false if there is nothing to say.
   * @param {Map<string, string>} titles
   * @param {string} [source] The default is the whole job.
   */
  show(titles, source) {
    const { parts, dropped, ended } = this.transcript
    // "name//2" is the second call of a counted step, and not inside the first.
    const inside = (/** @type {string} */ other) => other.startsWith(`${source}/`) && !other.startsWith(`${source}//`)
    const own = source ? parts.filter((part) => part.source === source || inside(part.source)) : parts
    const shown = own.slice(-mostShownParts)
    /** @type {(part: Part, previous?: Part) => string} */
    const nameOf = (part, previous) => {
      if (part.source !== source) return sourceName(part.source, titles)
      return previous?.superseded && !part.superseded ? 'latest attempt' : ''
    }
    const notes = [
      this.problem && `Cannot read the log. ${this.problem}`,
      dropped && (ended && parts.length === 0 ? 'Stream retention has dropped this job’s log lines, if it had any.' : 'The oldest lines of this job’s log have been dropped.'),
      own.length > shown.length && `Only the last ${number(mostShownParts)} parts are shown. Select a step for its own.`,
    ].filter(Boolean)
    if (notes.length === 0 && shown.length === 0) return false
    return [
      notes.map((note) => h('p', { class: 'detail' }, note)),
      shown.length > 0 && h('div', { class: 'log', 'data-key': 'log', tabindex: 0, role: 'group', 'aria-label': 'Log lines' },
        h('div', {}, shown.map((part, i) => partView(part, shown[i - 1], nameOf(part, shown[i - 1]), 'earlier attempt')))),
    ]
  }
}
