// @ts-check
// The payload of a question as names and values. Nothing is left out, because it is what a person approves.

import { h } from './dom.js'
import { isNumber } from './json.js'
import { json, spaced } from './text.js'
import { count } from './words.js'

/** A payload beyond one of these scrolls in its card. */
const fits = { lines: 40, characters: 3000 }
/** Beyond this many lines of JSON, a payload is shown as that text, which is cheaper to refresh. */
const mostLines = 500
/** Deeper values are shown as JSON, because each level takes a column. */
const mostLevels = 3

/**
 * Groups the digits of a long number with gaps, so that its text stays exact.
 * @param {string} text
 */
function numberView(text) {
  const [, sign, whole, rest] = /^(-?)(\d+)(.*)$/.exec(text) ?? ['', '', '', text]
  const groups = whole.length > 4 && whole.length < 100 ? whole.split(/(?=(?:\d{3})+$)/) : [whole]
  return h('b', { class: 'number' }, sign, groups.map((group) => h('span', {}, group)), rest)
}

/**
 * Reports whether a string needs its quotes: it would look like another value, or hide its outer spaces.
 * @param {string} text
 */
const needsQuotes = (text) => text !== text.trim() || /^(|true|false|null|\[\]|\{\}|".*"|-?\d+(\.\d+)?)$/.test(text)

/**
 * @param {any} value
 * @param {number} level
 * @returns {Element}
 */
function valueView(value, level) {
  if (isNumber(value)) return numberView(String(value))
  if (typeof value === 'string' && !needsQuotes(value)) return h('pre', { class: 'prose' }, value)
  const entries = typeof value === 'object' ? Object.entries(value ?? {}) : []
  if (entries.length === 0) return h('code', {}, json(value))
  if (level >= mostLevels) return h('pre', {}, json(value, 2))
  if (Array.isArray(value)) return h('ol', {}, value.map((item) => h('li', {}, valueView(item, level + 1))))
  return h('dl', {}, entries.map(([name, item]) => h('div', {}, h('dt', {}, spaced(name) || '""'), h('dd', {}, valueView(item, level + 1)))))
}

/**
 * Measures a payload once, and returns the function that shows it.
 * @param {unknown} payload
 * @returns {() => unknown}
 */
export function payloadView(payload) {
  const text = json(payload, 2)
  if (text === undefined) return () => false
  const lines = text.split(/\n|\\n/).length
  if (lines <= fits.lines && text.length <= fits.characters) return () => h('div', { class: 'payload' }, valueView(payload, 0))
  return () => [
    h('div', { class: 'payload long', role: 'group', 'aria-label': 'Payload', tabindex: 0 }, lines > mostLines ? h('pre', {}, text) : valueView(payload, 0)),
    h('p', { class: 'hint' }, `This payload has ${count(text.length, 'character')}. Scroll to read all of it.`),
  ]
}
