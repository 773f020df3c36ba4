// @ts-check
// The time axis of the waterfall. A day's wait for an approval would leave no room for the steps
// around it, so long stretches in which no step runs can be shortened.

/**
 * @typedef {import('./outline.js').Span} Span
 * @typedef {{from: number, to: number}} Stretch
 *
 * @typedef {object} Axis
 * @property {number} from
 * @property {(ms: number) => number} place From 0 to 1.
 * @property {Stretch[]} breaks The stretches that are shortened, in order.
 * @property {{at: number, offset: number}[]} ticks The offset counts from the start or the last break.
 * @property {boolean} canShorten
 */

const mostBreaks = 5
const shortestBreakMs = 5000
/** The share of the width that a break gets, and the most that all get together. */
const [widestBreak, allBreaks] = [0.16, 0.5]

const steps = [1, 2, 5, 10, 20, 50, 100, 200, 500, ...[1, 2, 5, 10, 15, 30].flatMap((n) => [n * 1000, n * 60_000]), ...[1, 2, 6, 12].map((n) => n * 3_600_000)].sort((a, b) => a - b)

/**
 * Returns the longest idle stretches, if each is much longer than all that remains.
 * @param {Span[]} spans
 * @param {number} length
 */
function idleStretches(spans, length) {
  const busy = spans.flatMap(({ kind, from, to }) => ['run', 'failed'].includes(kind) ? [{ from, to }] : [{ from, to: from }, { from: to, to }]).sort((a, b) => a.from - b.from)
  /** @type {Stretch[]} */
  const idle = []
  let reached = busy[0].from
  for (const { from, to } of busy) {
    if (from - reached >= shortestBreakMs) idle.push({ from: reached, to: from })
    reached = Math.max(reached, to)
  }
  const longest = idle.sort((a, b) => b.to - b.from - (a.to - a.from)).slice(0, mostBreaks)
  let [count, rest] = [0, length]
  for (const [i, { from, to }] of longest.entries()) {
    rest -= to - from
    if (rest > 0 && to - from > 2 * rest) count = i + 1
  }
  return longest.slice(0, count).sort((a, b) => a.from - b.from)
}

/**
 * @param {Span[]} spans At least one.
 * @param {boolean} shorten
 * @param {number} mostTicks
 * @returns {Axis}
 */
export function timeAxis(spans, shorten, mostTicks) {
  const from = spans.reduce((first, span) => Math.min(first, span.from), Infinity)
  const to = spans.reduce((last, span) => Math.max(last, span.to), from + 1)
  const idle = idleStretches(spans, to - from)
  const breaks = shorten ? idle : []
  const breakWidth = Math.min(widestBreak, allBreaks / breaks.length)
  const msPerWidth = breaks.reduce((rest, gap) => rest - (gap.to - gap.from), to - from) / (1 - breaks.length * breakWidth)

  /** @param {number} ms */
  function place(ms) {
    let x = (ms - from) / msPerWidth
    for (const gap of breaks) {
      const inside = Math.min(Math.max(ms - gap.from, 0), gap.to - gap.from)
      x += breakWidth * inside / (gap.to - gap.from) - inside / msPerWidth
    }
    return Math.min(Math.max(x, 0), 1)
  }

  const least = msPerWidth / mostTicks
  const step = steps.find((ms) => ms >= least) ?? Math.ceil(least / 86_400_000) * 86_400_000
  const ticks = [from, ...breaks.map((gap) => gap.to)].flatMap((start, i) => {
    // The last tick leaves room for its label.
    const count = Math.max(0, Math.floor(((breaks[i]?.from ?? to) - start - least * 0.6) / step))
    return Array.from({ length: count }, (_, n) => ({ at: start + (n + 1) * step, offset: (n + 1) * step }))
  })
  return { from, place, breaks, ticks, canShorten: idle.length > 0 }
}
