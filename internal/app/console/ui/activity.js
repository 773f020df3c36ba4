// How much work came and went in the last hours, and how long it took, by kind.

import { readKept } from './api.js'
import { chart } from './chart.js'
import { changed, h } from './dom.js'
import { kindAddress } from './links.js'
import { short } from './text.js'
import { clock, duration, number, span } from './words.js'

export const title = (params) => params.has('kind') ? `Activity: ${short(params.get('kind'))}` : 'Activity'
export const every = 5000

const spans = new Map([['15m', ['15 minutes', 900_000]], ['1h', ['1 hour', 3_600_000]], ['6h', ['6 hours', 21_600_000]]])

const lastOf = (params) => spans.has(params.get('last')) ? params.get('last') : '1h'

export const loadActivity = (last = '1h') => readKept('Activity', { span_ms: spans.get(last)[1] })

export const load = (params) => loadActivity(lastOf(params))

export function show(activity, params) {
  const heading = h('h1', {}, title(params))
  const one = params.has('kind')
  const kinds = activity.kinds.filter(({ kind, others }) => !one || !others && kind === params.get('kind'))
  return [
    h('section', { class: 'lead short' }, heading,
      h('nav', { 'aria-label': 'Time range' }, [...spans].map(([last, [name]]) => h('a', { href: changed(params, { last }), 'aria-current': last === lastOf(params) && 'true' }, name)))),
    kinds.length === 0 && h('p', { class: 'empty' }, 'No activity in this time range.'),
    kinds.map(({ kind, others, points }) => h('section', { 'data-key': `${others} ${kind}`, 'data-row': true },
      h('h2', { class: 'linked' }, others ? 'All other kinds' : [
        h('a', { href: kindAddress(kind) }, short(kind)),
        !one && h('a', { href: changed(params, { kind }), 'aria-label': `Table for ${short(kind)}` }, 'Table'),
      ]),
      charts(activity, points, figures),
      one && table(activity, points))),
    h('p', { class: 'empty' }, `Each point covers ${span(activity.step_ms)}; the last one is incomplete. `, since(activity)),
  ]
}

function since({ known_since_ms: known, kinds }) {
  return known > kinds[0]?.points[0].at_ms && `The responding node has data since ${clock(known)}.`
}

// allCharts is the last hour of all kinds together. Their times would not add up.
export function allCharts(activity) {
  const sum = (i, member) => [member, activity.kinds.reduce((all, { points }) => all + points[i][member], 0)]
  const points = activity.kinds[0]?.points.map(({ at_ms }, i) => ({ at_ms, ...Object.fromEntries(['submitted', 'ended', 'failed', 'waiting'].map((member) => sum(i, member))) }))
  return points && h('section', { 'data-key': 'activity' },
    h('h2', { class: 'linked' }, 'Last hour', h('a', { href: 'activity' }, 'By kind')),
    charts(activity, points, figures.filter(({ unit }) => unit === number)))
}

const total = (values) => number(values.reduce((all, value) => all + value, 0))
const latest = (values) => `${number(values.at(-1) ?? 0)} now, peak ${number(Math.max(0, ...values))}`
const upTo = (values) => values.length ? `up to ${duration(Math.max(...values))}` : 'none finished'

// figures are the charts of a kind. A line has its name, its member of a point, and its style.
const figures = [
  { title: 'Throughput', rate: true, unit: number, told: total, lines: [['submitted', 'submitted', 'second'], ['finished', 'ended', 'first'], ['failed', 'failed', 'bad']] },
  { title: 'Backlog', unit: number, told: latest, lines: [['waiting', 'waiting', 'first']] },
  { title: 'Queue time', unit: duration, told: upTo, lines: [['mean', 'mean_wait_ms', 'first'], ['max', 'longest_wait_ms', 'second']] },
  { title: 'Run time', unit: duration, told: upTo, lines: [['mean', 'mean_run_ms', 'first'], ['max', 'longest_run_ms', 'second']] },
]

// For the steps before the node counted, and for times while nothing ended, a 0 would be a lie.
const counted = (activity, points) => points.filter((point, i) => point.at_ms + activity.step_ms > activity.known_since_ms || i === points.length - 1)
const valueOf = (point, member, unit) => unit === number || point.ended > 0 ? point[member] : null

function charts(activity, all, chosen) {
  const points = counted(activity, all)
  return h('div', { class: 'charts' }, chosen.map(({ title, rate, unit, told, lines }) => chart({
    title, step: activity.step_ms, times: points.map((point) => point.at_ms),
    unit: (value) => unit(value) + (rate ? ` per ${span(activity.step_ms)}` : ''),
    lines: lines.map(([name, member, style]) => {
      const values = points.map((point) => valueOf(point, member, unit))
      return { name, style, values, told: told(values.filter((value) => value !== null)) }
    }),
  })))
}

function table(activity, points) {
  const columns = figures.flatMap(({ title, unit, lines }) => lines.map(([name, member]) => ({ name: unit === number ? name : `${title.toLowerCase()}, ${name}`, member, unit })))
  return h('div', { class: 'numbers', role: 'region', 'aria-label': 'Table', tabindex: 0 }, h('table', { 'aria-label': 'Chart data, newest first' },
    h('thead', {}, h('tr', {}, ['from', ...columns.map(({ name }) => name)].map((name) => h('th', { scope: 'col' }, name)))),
    h('tbody', {}, counted(activity, points).reverse().map((point) => h('tr', { 'data-key': point.at_ms },
      h('th', { scope: 'row' }, clock(point.at_ms).slice(0, 5)),
      columns.map(({ member, unit }) => {
        const value = valueOf(point, member, unit)
        return h('td', {}, value === null ? '–' : unit(value))
      }))))))
}
