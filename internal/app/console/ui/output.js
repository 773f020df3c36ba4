// @ts-check
// The output streams of a job, in one pane that follows them while the page is visible. The log is in
// the panel of the waterfall instead.

import { call } from './api.js'
import { h, update } from './dom.js'
import { logStream } from './log.js'
import { short } from './text.js'
import { partView, sourceName, Transcript } from './transcript.js'
import { count, number } from './words.js'

const mostParts = 1000

/** @type {(ms: number) => Promise<void>} */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

export class Output {
  /** @type {string[]} */
  streams = []
  stream = ''
  transcript = new Transcript(mostParts)
  /** @type {Map<string, string>} The display names of the job's steps. */
  titles = new Map()
  showSuperseded = false
  /** New text scrolls the pane, unless the reader has scrolled up. */
  atEnd = true
  /** Whether the job has finished without any stream, or the cluster has none. */
  absent = false
  problem = ''
  key = `output-${performance.now()}`

  /** @param {string} id */
  constructor(id) {
    this.id = id
  }

  element = () => document.querySelector(`[data-key="${this.key}"]`)

  /** Reads the chosen stream until it ends, another is chosen, or the reader leaves. */
  async follow() {
    const { transcript } = this
    if (transcript.following) return
    transcript.following = true
    await sleep(0) // until the section is in the document
    while (transcript === this.transcript && this.element() && !document.hidden && !this.absent && !transcript.ended) {
      const began = performance.now()
      await this.readOnce()
      await sleep(this.problem || !this.stream ? 1000 : Math.max(0, 100 - (performance.now() - began)))
    }
    transcript.following = false
  }

  /** @returns {Promise<void>} */
  async readOnce() {
    const { stream, transcript } = this
    try {
      // Any name gets the list of streams.
      const page = await call('ReadStream', { job_id: this.id, stream: stream || 'output', cursor: transcript.cursor, wait_ms: transcript.cursor ? 2000 : 0 })
      const finished = page.state !== 'running'
      this.problem = ''
      if (page.streams?.length) this.streams = page.streams.filter((/** @type {string} */ name) => name !== logStream)
      if (stream || this.streams.length === 0 && page.chunks?.length) {
        for (const chunk of page.chunks ?? []) transcript.add(chunk)
        transcript.trim()
        Object.assign(transcript, { cursor: page.cursor, ended: finished })
      } else if (this.streams.length > 0) {
        this.stream = this.streams[0]
        return this.readOnce()
      } else {
        this.absent = finished
      }
    } catch (error) {
      const { code, message } = /** @type {Error & {code: string}} */ (error)
      this.absent = !stream && ['PermissionDenied', 'NotFound', 'InvalidArgument'].includes(code)
      this.problem = message
    }
    this.redraw()
  }

  redraw() {
    const section = this.element()
    if (section) update(section, this.content())
    const pane = section?.querySelector('.text')
    if (pane && this.atEnd) pane.scrollTop = pane.scrollHeight
  }

  /** @param {string} stream */
  choose(stream) {
    Object.assign(this, { stream, transcript: new Transcript(mostParts), atEnd: true })
    this.redraw()
    this.follow()
  }

  /** @param {import('./history.js').History} history */
  show(history) {
    this.titles = history.titles
    this.follow()
    return h('section', { class: 'output', 'data-key': this.key }, this.content())
  }

  content() {
    const { parts, dropped, ended, cursor } = this.transcript
    if (!this.stream && !dropped) return []
    const shown = parts.filter((part) => this.showSuperseded || !part.superseded)
    const superseded = parts.reduce((sum, part) => sum + (part.superseded ? part.text.length : 0), 0)
    /** @param {{currentTarget: Element}} event */
    const onscroll = ({ currentTarget: pane }) => { this.atEnd = pane.scrollHeight - pane.scrollTop - pane.clientHeight < 24 }
    return [
      h('div', { class: 'toolbar' }, h('h2', {}, 'Output'),
        h('div', { class: 'streams', role: 'group', 'aria-label': 'Streams' }, this.streams.map((name) =>
          h('button', { type: 'button', 'data-key': name, 'aria-label': `Stream ${name}`, 'aria-pressed': String(name === this.stream), onclick: () => this.choose(name) }, short(name, 24)))),
        h('p', { class: this.problem && 'alarm' }, this.problem || (ended ? '' : 'Live')),
        superseded > 0 && h('label', { class: 'check' },
          h('input', { type: 'checkbox', checked: this.showSuperseded, onchange: () => { this.showSuperseded = !this.showSuperseded; this.redraw() } }),
          h('span', {}, `Show superseded text (${count(superseded, 'character')})`))),
      h('div', { class: 'text', tabindex: 0, role: 'group', 'aria-label': 'Text of the stream', onscroll },
        dropped && h('p', { class: 'detail', 'data-key': 'dropped' }, ended && parts.length === 0 ? 'The output is no longer retained.'
          : parts.length === mostParts ? `Only the last ${number(mostParts)} parts are shown.` : 'Earlier text has been dropped.'),
        !cursor && h('p', { class: 'detail', 'data-key': 'loading' }, 'Loading…'),
        shown.map((part, i) => partView(part, shown[i - 1], sourceName(part.source, this.titles), 'superseded'))),
    ]
  }
}
