// @ts-check
// What the page knows of one run: its process, and those descendants that the reader has come to.

import { read } from './api.js'
import { History } from './history.js'
import { Log } from './log.js'

/** @typedef {import('./history.js').ProcessRecord} ProcessRecord */

/** How long the page waits for a long history before it shows the first part. */
const patienceMs = 250

export class Run {
  /** @type {Map<string, ProcessRecord | null>} null is a child that has been deleted. */
  records = new Map()
  /** @type {Set<string>} The children that the token may not see. The node logs denied calls, so they are not read again. */
  denied = new Set()
  /** @type {Map<string, History>} */
  histories = new Map()
  /** @type {Map<string, Log>} */
  logs = new Map()
  /** @type {Map<string, number>} The revision of the record that each history is known to cover. */
  covered = new Map()
  /** @type {any} The lease on the process itself. */
  lease = null
  /** @type {ProcessRecord[]} The newest processes that it has caused. */
  caused = []

  /**
   * @param {string} id
   * @param {(done: boolean) => boolean} onProgress Called while a long history is read. Returns false to stop.
   */
  constructor(id, onProgress) {
    this.id = id
    this.onProgress = onProgress
  }

  /**
   * Stores a record, unless a newer one is known.
   * @param {ProcessRecord} record
   */
  learn(record) {
    this.denied.delete(record.id)
    if (!(this.records.get(record.id)?.revision > record.revision)) this.records.set(record.id, record)
  }

  /** @param {string} id */
  async readRecord(id) {
    if (this.denied.has(id)) return
    try {
      this.learn(await read('GetProcess', { process_id: id }))
    } catch (error) {
      const { code } = /** @type {{code?: string}} */ (error)
      if (code === 'NotFound') {
        this.records.set(id, null)
      } else if (code === 'PermissionDenied') {
        this.denied.add(id)
        this.records.delete(id) // an earlier token may have read it
      } else {
        throw error
      }
    }
  }

  /**
   * Reads the new log lines of a job, and reports whether there is anything new to show.
   * @param {ProcessRecord} record
   */
  readLog(record) {
    const known = this.logs.get(record.id)
    const log = known && known.life === record.life ? known : new Log(record)
    this.logs.set(record.id, log)
    return log.catchUp()
  }

  /**
   * Reads the new events of a process. A long history is returned early, and completed in the
   * background.
   * @param {ProcessRecord} record
   */
  async readHistory(record) {
    const known = this.histories.get(record.id)
    // A continue renumbers the events, and the ID of a deleted process can be used again.
    const history = known && known.life === record.life ? known : new History(record)
    this.histories.set(record.id, history)
    if (history.reading && history.more || record.status.state !== 'running' && this.covered.get(record.id) === record.revision) return history
    const shared = Boolean(history.reading) // that read may have begun before the record changed
    let early = false
    await new Promise((resolve, reject) => {
      history.catchUp(() => {
        if (!early) setTimeout(resolve, patienceMs)
        early = true
        return this.onProgress(false)
      }).then(() => {
        if (!shared && !history.more) this.covered.set(record.id, record.revision)
        if (early) this.onProgress(true)
        resolve(undefined)
      }, reject) // after an early return, the next call tries again and reports the error
    })
    return history
  }
}
