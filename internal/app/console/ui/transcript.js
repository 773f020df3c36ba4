// @ts-check
// The text of one stream by the reader rules, except that superseded text is marked and retained.

import { h } from './dom.js'
import { short, visible } from './text.js'

/**
 * @typedef {{text?: string, source?: string, reset?: boolean, gap?: boolean}} Chunk
 *
 * @typedef {object} Part
 * @property {number} key
 * @property {string} source
 * @property {string} text
 * @property {boolean} endsLine
 * @property {number} superseded The number of the reset that has superseded it, or 0.
 * @property {Text} [node]
 */

/** A part ends at a line break after this many characters, so that new text lays out only the last. */
const partLength = 8000
/** A part also ends in mid-line rather than grow past this, because only whole parts are dropped. */
const hardPartLength = 64_000
/** A stream holds no more either. */
const mostCharacters = 1 << 20

export class Transcript {
  /** @type {Part[]} */
  parts = []
  /** @type {Map<string, Part[]>} The parts that are not superseded, by source. */
  current = new Map()
  cursor = ''
  keys = 0
  resets = 0
  /** Whether earlier text has been dropped, by the cluster or by this page. */
  dropped = false
  ended = false
  following = false

  /** @param {number} mostParts */
  constructor(mostParts) {
    this.mostParts = mostParts
  }

  /** @param {Chunk} chunk */
  add({ text = '', source = '', reset, gap }) {
    if (gap) Object.assign(this, { parts: [], current: new Map(), dropped: true })
    const own = this.current.get(source) ?? []
    this.current.set(source, own)
    if (reset) {
      this.resets++
      for (const part of own.splice(0)) part.superseded = this.resets
    }
    for (const line of text.split(/(?<=\n)/).filter(Boolean)) {
      // Concurrent steps take turns by the line, or their tokens would be unreadable.
      const last = own.at(-1)
      const continues = last && last.text.length + line.length <= hardPartLength &&
        (!last.endsLine || last === this.parts.at(-1) && last.text.length < partLength)
      const part = continues ? last : { key: ++this.keys, source, text: '', endsLine: false, superseded: 0 }
      if (part !== last) {
        this.parts.push(part)
        own.push(part)
      }
      Object.assign(part, { text: part.text + line, endsLine: line.endsWith('\n'), node: undefined })
    }
  }

  trim() {
    let length = this.parts.reduce((sum, part) => sum + part.text.length, 0)
    while (this.parts.length > 1 && (this.parts.length > this.mostParts || length > mostCharacters)) {
      const [{ source, text, superseded }] = this.parts.splice(0, 1)
      if (!superseded) this.current.get(source)?.shift()
      length -= text.length
      this.dropped = true
    }
  }
}

/**
 * @param {string} source
 * @param {Map<string, string>} titles Those of the job's history.
 */
export function sourceName(source, titles) {
  if (source.startsWith('/')) return 'handler'
  const path = source.replaceAll('%2F', '/').replaceAll('%25', '%')
  return short(titles.get(path) ?? path, 40)
}

/**
 * @param {Part} part
 * @param {Part | undefined} previous
 * @param {string} name That of its source.
 * @param {string} earlier What to call superseded text.
 */
export function partView(part, previous, name, earlier) {
  const { key, source, text, superseded } = part
  const continues = previous?.source === source && previous.superseded === superseded
  // Line breaks and tabs are layout here. Other control characters are shown as everywhere else.
  part.node ??= new Text(text.replace(/\r\n/g, '\n').replace(/[^\n\t]+/g, visible))
  return h('div', { 'data-key': key, class: [superseded && 'superseded', continues && 'continues'].filter(Boolean).join(' ') },
    h('small', {}, !continues && [name, superseded > 0 && h('em', {}, earlier)]),
    h('pre', {}, part.node.cloneNode()))
}
