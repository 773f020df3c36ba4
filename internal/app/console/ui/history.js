// @ts-check
// The events of one generation of a process, and the rows of the waterfall that they add up to.

import { read } from './api.js'

/**
 * The node makes the first four: see job_history.go and waterfall.go.
 * @typedef {{text: string, size: number, cut?: boolean, large?: boolean}} Value
 * @typedef {{kind: string, from: number, to?: number, due?: number}} Bar
 * @typedef {{scopes?: string[], key?: string, question?: string, name: string, type: string, state?: string, bars?: Bar[], child?: string}} Change
 * @typedef {{sequence: number, at_ms: number, event_type: string, terminal?: boolean, wake?: string, value?: Value, line?: any, row?: Change,
 *   partial?: boolean, path?: string, causes?: string[], source?: string, detached?: boolean}} Event
 * @typedef {any} ProcessRecord As in spec 3.13.
 *
 * @typedef {object} Row
 * @property {string} key Unique on the page.
 * @property {string} name
 * @property {string} segment What the row adds to the address of the row around it.
 * @property {string} [title] The display name.
 * @property {string} [path] As it is stored.
 * @property {string} [source] That of its text in streams, if it is not the path.
 * @property {string} [type] A scope has none.
 * @property {string} [state]
 * @property {string} [child]
 * @property {Bar[]} bars
 * @property {Event[]} events
 * @property {Map<string, Row>} inner
 */

let rows = 0

/** @type {(name: string, segment: string) => Row} */
export const newRow = (name, segment) => ({ key: `row-${++rows}`, name, segment, bars: [], events: [], inner: new Map() })

/**
 * Returns a name as it is in a stored path.
 * @param {string} name
 */
const escaped = (name) => name.replace(/[%/]/g, encodeURIComponent)

/**
 * Returns the segment of a row that has no path. No escaped name begins like it.
 * @param {string | number} id
 */
export const unnamed = (id) => `%-${escaped(String(id))}`

/** @type {(parent: Row, segment: string, name: string) => Row} */
function innerRow(parent, segment, name) {
  const row = parent.inner.get(segment) ?? newRow(name, segment)
  row.path ??= parent.path ? `${parent.path}/${segment}` : segment
  parent.inner.set(segment, row)
  return row
}

export class History {
  /** @type {Event[]} */
  events = []
  root = newRow('', '')
  /** @type {Event[]} The events that no row shows, or not in full. */
  others = []
  /** @type {Event[]} Those of the handler's own failures. */
  tracebacks = []
  /** @type {Map<string, Row>} The rows that have failed for good, by path. */
  failures = new Map()
  /** @type {Map<string, Row>} The steps that have been retried, by the display form of their path. */
  retried = new Map()
  /** @type {Map<string, string>} The display names, by the display form of their path. */
  titles = new Map()
  /** @type {Map<string, Row>} The rows of questions, by number. */
  questions = new Map()
  /** @type {Set<string>} The children that have a row. */
  children = new Set()
  /** Whether the node has events after those that have been read. */
  more = true
  /** The last sequence that has been read. The node leaves some events out. */
  through = 0
  /** @type {Promise<void> | undefined} */
  reading

  /** @param {ProcessRecord} record */
  constructor({ id, life }) {
    /** @type {string} */
    this.id = id
    /** @type {number} */
    this.life = life
  }

  /**
   * Reads all new events. Concurrent calls share one read.
   * @param {() => boolean} onPage Returns false to stop.
   */
  catchUp(onPage) {
    const pages = async () => {
      do {
        const page = await read('journal/EventsAfter', { process_id: this.id, after_sequence: this.through, page: { size: 5000 } })
        for (const event of page.events) this.add(event)
        this.through = Math.max(this.through, page.through)
        this.more = page.more
      } while (this.more && onPage())
    }
    return this.reading ??= pages().finally(() => { this.reading = undefined })
  }

  /** @param {Event} event */
  add(event) {
    this.events.push(event)
    const { row: change, at_ms: at } = event
    if (event.line?.kind === 'traceback') this.tracebacks.push(event)
    else if (!change || event.wake !== undefined) this.others.push(event)
    if (!change) return
    const { scopes = [], key, question, name, state, bars = [], child } = change
    const parent = scopes.reduce((outer, scope) => innerRow(outer, escaped(scope), scope), this.root)
    const row = !key && question && this.questions.get(question) || innerRow(parent, key ? escaped(key) : unnamed(event.sequence), name)
    if (event.path) this.failures.set(event.path, row)
    if (state === 'retrying') this.retried.set(event.line.name, row)
    row.title = event.line.title ?? event.line.prompt?.title ?? row.title
    if (row.title && key) this.titles.set(event.line.name, row.title)
    row.source = event.source ?? row.source
    if (question) this.questions.set(question, row)
    if (child) this.children.add(row.child = child)
    row.type ??= change.type
    row.events.push(event)
    const last = row.bars.at(-1)
    if (state && last) last.to ??= Math.max(last.from, Math.min(last.due ?? at, bars[0]?.from ?? at))
    row.state = state ?? row.state
    row.bars.push(...bars)
    if (row.bars.length === 0) row.bars.push({ kind: state === 'completed' || event.line?.kind === 'released' ? 'mark' : 'failed', from: at, to: at })
  }

  /** Returns the failed and the given-up calls, each named by its display path. */
  recordedFailures() {
    return this.events.flatMap(({ path, sequence, line }) => path ? [{ name: path.replace(/%2F|%25/g, decodeURIComponent), sequence, line }] : [])
  }

  /**
   * Replaces the start of an event's value and texts with all of them.
   * @param {Event} event
   */
  async readWhole(event) {
    const page = await read('journal/EventsAfter?whole', { process_id: this.id, after_sequence: event.sequence - 1, page: { size: 1 } })
    if (page.events[0]?.at_ms !== event.at_ms) throw new Error('The event no longer exists.')
    const { value, line } = page.events[0]
    Object.assign(event, { value, line, partial: false })
  }
}
