// Lines over time, with a legend that has their figures in words.

import { h } from './dom.js'
import { clock } from './words.js'

const minute = (ms) => clock(ms).slice(0, 5)

// chart draws lines: {name, style, values, told}. A value is for the step of the same place
// in times, and null leaves a gap. unit turns a value into words.
export function chart({ title, lines, times, step, unit }) {
  const most = Math.max(0, ...lines.flatMap((line) => line.values))
  const [from, until] = [minute(times[0]), minute(times.at(-1) + step)]
  const told = lines.map((line) => `${line.name} ${line.told}`).join(', ')
  return h('figure', { class: 'chart' },
    h('figcaption', {}, title, h('small', { 'aria-hidden': 'true' }, most > 0 && `peak: ${unit(most)}`)),
    h('svg', { viewBox: `0 0 ${times.length} 100`, preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title}, from ${from} to ${until}: ${told}` },
      // The colour of alarm is only seen if there is a reason.
      lines.filter((line) => line.style !== 'bad' || line.values.some(Boolean)).map((line) => h('path', { class: line.style, d: path(line.values, most) }))),
    h('small', { class: 'axis', 'aria-hidden': 'true' }, h('span', {}, from), h('span', {}, until)),
    h('ul', { 'aria-hidden': 'true' }, lines.map((line) => h('li', {},
      h('svg', { viewBox: '0 0 16 8' }, h('path', { class: line.style, d: 'M0 4h16' })), line.name, h('b', {}, line.told)))))
}

// A value without neighbours is a dash as wide as its step.
function path(values, most) {
  const known = (i) => (values[i] ?? null) !== null
  return values.map((value, i) => {
    if (!known(i)) return ''
    const y = (100 - 100 * value / (most || 1)).toFixed(1)
    if (known(i - 1)) return `L${i + 0.5} ${y}`
    return known(i + 1) ? `M${i + 0.5} ${y}` : `M${i} ${y}h1`
  }).join('')
}
