// @ts-check
// The waterfall of a run: a tree with a bar for each row, and a panel for the selected one. Only the rows
// in view are in the document.

import { now } from './api.js'
import { go, refresh } from './app.js'
import { h, update } from './dom.js'
import { processAddress } from './links.js'
import { flatten, hasError, hasFailedItems, inProgress, outline } from './outline.js'
import { countsText, meter } from './progress.js'
import { displayName, Reading, rowDetails } from './row_details.js'
import { Run } from './run.js'
import { addressOf, causeOf, nearest, readAlong } from './selection.js'
import { short } from './text.js'
import { timeAxis } from './time_axis.js'
import { amountsTold, stepAmounts } from './usage.js'
import { clock, count, duration, elapsed, failure, number } from './words.js'

/**
 * @typedef {import('./outline.js').Item} Item
 * @typedef {import('./time_axis.js').Axis} Axis
 */

/** In pixels. The style sheet gets it as --row. */
const rowHeight = 30
const rowsInView = 18
/** Rows above and below the view, so that scrolling shows no blank ones. */
const spareRows = 8

/** @type {Record<string, string>} */
const icons = {
  completed: 'M3 8.5l3.2 3.2L13 5', failed: 'M4 4l8 8M12 4l-8 8', retrying: 'M13 8a5 5 0 1 1-1.6-3.7M12 1.5v3.2H8.8',
  waiting: 'M8 2.5a5.5 5.5 0 1 0 .01 0M8 5.5V8l1.8 1.2', running: 'M8 3.5a4.5 4.5 0 1 0 .01 0', scope: 'M2 3.5h4L7.5 5.5H14v7H2z',
  approved: 'M3 8.5l3.2 3.2L13 5', rejected: 'M8 2.5a5.5 5.5 0 1 0 .01 0M4.2 11.8l7.6-7.6',
}

/** @type {(share: number) => string} */
const percent = (share) => `${(100 * share).toFixed(2)}%`

export class Waterfall {
  /** @type {Item[]} The rows that are not folded away. */
  items = []
  /** @type {Axis | undefined} The axis for all of them. */
  axis
  /** @type {Map<string, boolean>} The rows that the reader has opened or folded. */
  opened = new Map()
  /** @type {Set<string>} */
  requested = new Set()
  /** The address of the selected row. */
  selected = ''
  /** @type {string | null} The parameter `row` of the URL. Without it, the selection follows the cause of a failure. */
  chosen = null
  /** Whether the selected row has yet to be unfolded and scrolled to. */
  seeking = false
  /** @type {Item | undefined} The selected row, or the nearest one around it that is shown. */
  current
  reading = new Reading(() => this.redrawPanel())
  top = 0
  /** @type {boolean | undefined} Until the reader folds or unfolds all, only maps and their items are folded. */
  folded
  shorten = true
  zoom = false
  /** Whether a map with failed items lists only those. */
  failedOnly = false
  problem = ''
  timer = 0

  /** @param {string} id */
  constructor(id) {
    this.run = new Run(id, (done) => {
      const shown = new URLSearchParams(location.search).get('id') === id
      if (shown && done) refresh()
      else this.redraw()
      return shown
    })
    this.key = `waterfall-${performance.now()}`
  }

  /** @param {Item} item */
  isOpen = (item) => this.opened.get(item.row.key) ?? (item.level === 1 || !item.job && !(this.folded ?? ['map', 'item'].includes(item.type)))

  /** @param {Item} item */
  canOpen = (item) => item.inner.length > 0 || item.level > 1 && Boolean(item.record) && (item.history.id !== item.job || item.history.more)

  /**
   * The item with the selected row always stays, since a link can lead to any row.
   * @param {Item} item
   */
  isFilteredOut = (item) => this.failedOnly && hasFailedItems(item.parent) && !item.cause && !`${this.selected}/`.startsWith(`${addressOf(item)}/`)

  /** @param {number} spare */
  inView(spare) {
    const first = Math.max(0, Math.min(Math.floor(this.top / rowHeight), this.items.length - rowsInView))
    return this.items.slice(Math.max(0, first - spare), first + rowsInView + spare)
  }

  /** Reads again the children that are in view or open, if they can still change. */
  async readChildren() {
    const { run } = this
    const unfinished = run.records.get(run.id)?.status.state === 'running'
    const items = new Set([...this.inView(0), ...this.items.filter((item) => item.job && this.isOpen(item))])
    await Promise.all([...items].map(async (item) => {
      if (!item.job || item.level === 1) return
      const state = item.record?.status.state
      // A child that did not succeed can be continued while its parent runs.
      if (item.record === undefined || state === 'running' || state && state !== 'completed' && unfinished) await run.readRecord(item.job)
      if (this.isOpen(item) && run.records.get(item.job)) await run.readHistory(run.records.get(item.job))
    }))
    this.problem = ''
  }

  /** Selects the row that the URL names, or else the cause of a failure, and reads what its panel needs. */
  async readSelected() {
    const chosen = new URLSearchParams(location.search).get('row')
    if (chosen !== this.chosen) {
      this.chosen = chosen
      this.seek(chosen ?? '')
    }
    if (chosen === null) {
      const cause = await causeOf(this.run)
      // A step that has recovered stays selected, because its error may be being read.
      if (cause && cause !== this.selected && this.chosen === null) {
        this.seek(cause)
        this.failedOnly ||= this.run.records.get(this.run.id).status.state === 'failed'
      }
    }
    await readAlong(this.run, this.selected)
  }

  /** @param {string} address */
  seek(address) {
    if (address !== this.selected) this.reading = new Reading(this.reading.redraw)
    this.selected = address
    this.seeking = true
  }

  /** Reads the log of the selected row's job. A cluster without a leader is slow to respond, so the page does not wait. */
  async readLog() {
    const record = this.current && this.run.records.get(this.current.job ?? this.current.history.id)
    if (record && await this.run.readLog(record)) this.redrawPanel()
  }

  /** Reads the children that have come into view, once the reader has stopped scrolling. */
  readUnknown() {
    const unknown = () => this.inView(0).flatMap(({ job }) => job && !this.run.records.has(job) && !this.requested.has(job) ? [job] : [])
    if (this.timer || unknown().length === 0) return
    this.timer = setTimeout(() => {
      const ids = unknown()
      for (const id of ids) this.requested.add(id)
      this.after(Promise.all(ids.map((id) => this.run.readRecord(id))).finally(() => { this.timer = 0 }))
    }, 80)
  }

  /** @param {Promise<unknown>} reading */
  after(reading) {
    reading.then(() => '', (error) => error.message).then((problem) => {
      this.problem = problem
      this.arrange()
    })
  }

  layOut() {
    const root = outline(this.run, Math.floor(now()))
    if (!root) return
    this.current = nearest(root, this.selected)
    // In a long history, the row may not have been read yet.
    if (this.seeking && (addressOf(this.current) === this.selected || !this.current.history.more)) {
      this.seeking = false
      for (let outer = this.current.parent; outer; outer = outer.parent) this.opened.set(outer.row.key, true)
      queueMicrotask(() => this.scrollToCurrent(2)) // once the rows are in the document
    }
    for (let outer = this.current.parent; outer; outer = outer.parent) {
      if (!this.isOpen(outer)) this.current = outer
    }
    this.items = flatten(root, this.isOpen, this.isFilteredOut)
    this.axis = this.axisOf(flatten(root, (item) => !item.job || this.isOpen(item)))
  }

  /** Without steps there is nothing to make room for. */
  hasSteps = () => this.items[0].inner.length > 0

  /** @param {Item[]} items */
  axisOf(items) {
    const spans = items.flatMap((item) => item.spans)
    return spans.length > 0 ? timeAxis(spans, this.shorten && this.hasSteps(), innerWidth < 1300 ? 3.5 : 4.5) : undefined
  }

  arrange() {
    this.layOut()
    this.redraw()
  }

  element = () => document.querySelector(`[data-key="${this.key}"]`)

  redraw() {
    const section = this.element()
    if (section) update(section, this.content())
  }

  redrawRows() {
    const rows = this.element()?.querySelector('.run-rows')
    if (rows) update(rows, this.rows())
  }

  redrawPanel() {
    const panel = this.panel()
    if (panel && this.current) update(panel, rowDetails(this.current, this))
  }

  show() {
    if (!this.element()) { // the reader has come back from another page
      this.top = 0
      this.seeking = true
    }
    this.layOut()
    this.readLog()
    return h('section', { class: 'waterfall', 'data-key': this.key, style: { '--row': `${rowHeight}px`, '--rows': String(rowsInView) } }, this.content())
  }

  content() {
    const { items, run, axis, current } = this
    if (!axis || !current) return []
    const loading = [...run.histories.values()].find((history) => history.more && history.events.length > 0)
    /** @type {(name: 'shorten' | 'zoom' | 'failedOnly', text: string) => Element} */
    const option = (name, text) => h('label', { class: 'check', 'data-key': name },
      h('input', { type: 'checkbox', checked: this[name], onchange: () => this.toggleOption(name) }), h('span', {}, text))
    /** @param {KeyboardEvent} event */
    const leavePanel = (event) => {
      if (event.key === 'Escape') this.tree()?.focus()
    }
    return [
      h('div', { class: 'toolbar' }, h('h2', {}, 'Run'),
        h('p', { role: 'status', class: this.problem && 'alarm' }, this.problem || loading && `Loading events, ${number(loading.events.length)} so far…`),
        axis.canShorten && this.hasSteps() && option('shorten', 'Shorten long waits'),
        (this.zoom || items.length > rowsInView) && option('zoom', 'Zoom to the rows in view'),
        items.some(hasFailedItems) && option('failedOnly', 'Only failed items'),
        items[0].errorInside && h('button', { type: 'button', class: 'quiet', 'data-key': 'error', onclick: () => this.nextError() }, 'Next error'),
        items.some((item) => item.level > 1 && item.inner.length > 0) && h('button', { type: 'button', class: 'quiet', 'data-key': 'fold', onclick: () => this.foldAll() }, this.folded ? 'Unfold all' : 'Fold all')),
      h('div', { class: 'frame' },
        h('div', { class: 'run-rows' }, this.rows()),
        h('section', { class: 'row-details', tabindex: -1, 'aria-label': 'Selected row', onkeydown: leavePanel },
          rowDetails(current, this))),
    ]
  }

  tree = () => /** @type {HTMLElement | null | undefined} */ (this.element()?.querySelector('[role=tree]'))

  panel = () => /** @type {HTMLElement | null | undefined} */ (this.element()?.querySelector('.row-details'))

  rows() {
    const { items, current } = this
    const innermost = this.inView(0).filter((item) => item.inner.length === 0 || !this.isOpen(item))
    const axis = this.zoom && this.axisOf(innermost) || this.axis
    if (!axis || !current) return []
    this.readUnknown()
    const drawn = this.inView(spareRows)
    return [
      h('div', { class: 'scale', 'aria-hidden': 'true' }, h('span', {}, count(items.length, 'row')), h('span', { class: 'took' }, 'Duration'), h('div', { class: 'track' }, scale(axis))),
      h('div', {
        role: 'tree', tabindex: 0, 'aria-label': 'Steps, waits and children', 'aria-activedescendant': drawn.includes(current) && current.row.key,
        onscroll: (/** @type {Event & {currentTarget: Element}} */ event) => { this.top = event.currentTarget.scrollTop; this.redrawRows() },
        onkeydown: (/** @type {KeyboardEvent} */ event) => this.press(event, current),
      }, h('div', { role: 'none', style: { height: `${items.length * rowHeight}px`, 'padding-top': `${items.indexOf(drawn[0]) * rowHeight}px` } },
        h('div', { class: 'grid', 'aria-hidden': 'true' }, h('div', { class: 'track' }, grid(axis))),
        drawn.map((item) => this.line(item, axis)))),
      legend(),
    ]
  }

  /**
   * @param {Item} item
   * @param {Axis} axis
   */
  line(item, axis) {
    const { row, state, level, type } = item
    const name = displayName(item)
    const took = item.to > item.from ? elapsed(item.to - item.from) : ''
    const canOpen = this.canOpen(item)
    const selected = item === this.current
    const usage = amountsTold(item.job ? item.record?.runs?.usage?.tree : stepAmounts(row.events), true)
    const note = [noteOf(item, this.isOpen(item), selected), usage].filter(Boolean).join(', ')
    return h('div', {
      role: 'treeitem', id: row.key, 'data-key': row.key, class: state, 'aria-level': level, 'aria-selected': String(selected),
      'aria-expanded': canOpen && String(this.isOpen(item)), 'aria-posinset': item.position, 'aria-setsize': item.parent?.inner.length ?? 1,
      onclick: () => this.select(item),
    },
    h('span', { class: 'unseen' }, [name, type, state, took, note !== type && note !== state && note].filter(Boolean).join(', ')),
    h('span', { class: 'name', 'aria-hidden': 'true', style: { '--level': String(level - 1) } },
      h('span', { class: 'fold', onclick: canOpen && ((/** @type {Event} */ event) => { event.stopPropagation(); this.toggle(item) }) }, canOpen && h('svg', { viewBox: '0 0 16 16' }, h('path', { d: 'M6 4l4 4-4 4' }))),
      h('svg', { class: 'mark', viewBox: '0 0 16 16' }, h('path', { d: icons[type === 'scope' || type === 'map' ? 'scope' : state] ?? 'M3.5 8h9' })),
      h('b', { class: type === 'item' && 'index' }, name), h('small', { class: (hasError(item) || item.errorInside && !this.isOpen(item)) && 'alarm' }, note),
      item.counts && meter(item.counts)),
    h('span', { class: 'took', 'aria-hidden': 'true' }, took),
    h('div', { class: 'track' }, item.spans.map(({ kind, from, to }, i) => h('i', {
      class: [kind, from === to && 'point', inProgress(state) && i === item.spans.length - 1 && 'open'].filter(Boolean).join(' '),
      style: { left: percent(axis.place(from)), width: percent(axis.place(to) - axis.place(from)) },
    }))))
  }

  /** @param {number} margin How many rows to show around it. */
  scrollToCurrent(margin) {
    const tree = this.tree()
    if (!tree || !this.current) return
    const top = this.items.indexOf(this.current) * rowHeight
    const room = margin * rowHeight
    tree.scrollTop = Math.max(Math.min(tree.scrollTop, top - room), top + rowHeight + room - tree.clientHeight)
    this.top = tree.scrollTop
    this.redrawRows()
  }

  /**
   * Makes a row the reader's choice, without an entry in the browser's history for each.
   * @param {string} address
   */
  choose(address) {
    this.seek(address)
    const params = new URLSearchParams({ id: this.run.id, row: address })
    try {
      history.replaceState(history.state, '', `?${params.toString().replaceAll('%2F', '/')}`)
      this.chosen = address
    } catch {
      // Safari limits how often a page may do that, and a held arrow key exceeds it.
    }
  }

  /** @param {Item | undefined} item A row that is shown. */
  select(item) {
    if (!item) return
    this.choose(addressOf(item))
    this.seeking = false
    this.current = item
    this.scrollToCurrent(0)
    this.redrawPanel()
    this.element()?.querySelector('[aria-selected=true]')?.scrollIntoView({ block: 'nearest' })
    this.readLog()
    if (item.record && !this.run.histories.has(item.record.id)) this.after(this.run.readHistory(item.record))
  }

  /**
   * Selects a row that may be folded away.
   * @param {string} address
   */
  goTo(address) {
    this.choose(address)
    this.arrange()
    this.select(this.current)
  }

  /**
   * Follows a link in the panel, which goes away with the focus on it.
   * @param {string} address
   */
  jumpTo(address) {
    this.tree()?.focus()
    this.goTo(address)
  }

  /** @param {Item} item */
  toggle(item) {
    this.opened.set(item.row.key, !this.isOpen(item))
    this.arrange()
    if (item.record && this.isOpen(item)) this.after(this.run.readHistory(item.record))
  }

  /** @param {'shorten' | 'zoom' | 'failedOnly'} name */
  toggleOption(name) {
    this[name] = !this[name]
    if (name === 'failedOnly') {
      for (const map of this.items.filter(hasFailedItems)) this.opened.set(map.row.key, true)
    }
    this.arrange()
  }

  foldAll() {
    this.folded = !this.folded
    this.opened.clear()
    this.arrange()
  }

  /** Selects the next row with an error of its own, and unfolds the rows around it. */
  nextError() {
    const all = flatten(this.items[0], () => true)
    const at = all.findIndex((item) => item === this.current)
    const next = [...all.slice(at + 1), ...all.slice(0, at + 1)].find(hasError)
    if (next) this.goTo(addressOf(next))
  }

  /**
   * Handles the keys of the ARIA tree pattern.
   * @param {KeyboardEvent} event
   * @param {Item} item
   */
  press(event, item) {
    const { items } = this
    const at = items.indexOf(item)
    /** @param {number} to */
    const move = (to) => this.select(items[Math.min(Math.max(to, 0), items.length - 1)])
    const expanded = this.canOpen(item) ? this.isOpen(item) : undefined
    /** @type {Record<string, () => unknown>} */
    const keys = {
      ArrowDown: () => move(at + 1), j: () => move(at + 1), ArrowUp: () => move(at - 1), k: () => move(at - 1),
      PageDown: () => move(at + rowsInView), PageUp: () => move(at - rowsInView), Home: () => move(0), End: () => move(Infinity),
      ArrowRight: () => expanded === false ? this.toggle(item) : expanded && move(at + 1),
      ArrowLeft: () => expanded ? this.toggle(item) : this.select(item.parent),
      Enter: () => item.job && item.level > 1 ? go(processAddress(item.job)) : this.panel()?.focus(),
      Escape: () => move(0),
    }
    if (event.ctrlKey || event.metaKey || event.altKey || !Object.hasOwn(keys, event.key)) return
    event.preventDefault()
    event.stopPropagation()
    keys[event.key]()
  }
}

/**
 * Returns the few words after the name of a row.
 * @param {Item} item
 * @param {boolean} open
 * @param {boolean} selected
 */
function noteOf({ row, type, state, record, inner, errorInside, level, counts, cause }, open, selected) {
  if (counts) return countsText(counts)
  if (cause && !open) return short(failure(cause.events.findLast(({ line }) => line.error)?.line.error ?? {}), 96)
  // Many children can be compared by their errors. Any other error is only in the panel.
  const error = record?.status.await_output
  if (level > 1 && error && state === 'failed' && !selected && !(open && errorInside)) return short(failure(error), 96)
  const attempts = row.events.filter(({ line }) => line.kind === 'retry' && line.error).length + (state === 'retrying' ? 0 : 1)
  if (record) return level > 1 ? `child ${short(record.identity.kind)}` : short(record.identity.kind)
  if (state === 'approved' || state === 'rejected') return state
  if (inner.length > 0 && !open && (errorInside || inner.length > 1 && type !== 'question')) return `${count(inner.length, 'row')}${errorInside ? ', with errors' : ''}`
  if (row.events.some(({ line }) => line.kind === 'result' && line.traceback)) return 'handled an error'
  if (attempts > 1) return count(attempts, 'attempt')
  return ['step', 'scope', 'item', row.name].includes(type) ? '' : type
}

/** @param {Axis} axis */
const scale = (axis) => [
  !(axis.breaks[0] && axis.place(axis.breaks[0].from) < 0.2) && h('span', { class: 'start' }, clock(axis.from)),
  axis.ticks.map(({ at, offset }) => h('span', { style: { left: percent(axis.place(at)) } }, `+${elapsed(offset)}`)),
  axis.breaks.map((gap) => h('span', { class: 'break', style: extent(axis, gap) }, duration(gap.to - gap.from))),
]

/** @param {Axis} axis */
const grid = (axis) => [
  axis.ticks.map(({ at }) => h('span', { style: { left: percent(axis.place(at)) } })),
  axis.breaks.map((gap) => h('span', { class: 'break', style: extent(axis, gap) })),
]

/** @type {(axis: Axis, stretch: {from: number, to: number}) => Record<string, string>} */
const extent = (axis, { from, to }) => ({ left: percent(axis.place(from)), width: percent(axis.place(to) - axis.place(from)) })

const legend = () => h('ul', { class: 'legend', 'data-key': 'legend', 'aria-hidden': 'true' },
  Object.entries({ attempt: 'on a worker', run: 'step', failed: 'failed attempt', backoff: 'backoff', wait: 'wait' }).map(([kind, text]) => h('li', {}, h('i', { class: kind }), text)))
