// @ts-check
// Links to a process or a lock, and to the processes of a kind, key or label.

import { h } from './dom.js'
import { short, toField, visible } from './text.js'

/** @param {string} id */
export const processAddress = (id) => `process?id=${encodeURIComponent(id)}`

/** @param {string} id */
export const processLink = (id) => h('a', { href: processAddress(id) }, short(id))

/** @param {string} name */
export const lockAddress = (name) => `lock?name=${encodeURIComponent(name)}`

/** @param {string} kind */
export const kindAddress = (kind) => `processes?status=any&kind=${encodeURIComponent(kind)}`

/** @type {(record: import('./history.js').ProcessRecord) => string[]} */
export const keysOf = ({ serial, unique, debounce, limit_keys: limits = [] }) => [serial?.key, unique?.key, debounce?.key, ...limits].filter(Boolean)

/** @type {(filter: string, value: string, text: string) => Element} */
const tag = (filter, value, text) => h('a', { class: 'tag', href: `processes?status=any&${filter}=${encodeURIComponent(value)}`, title: visible(`All jobs with the ${filter} ${text}`) }, short(text, 32))

/** @type {(keys?: string[], labels?: Record<string, string>) => Element[]} */
export const tags = (keys = [], labels = {}) => [
  ...[...new Set(keys)].map((key) => tag('key', key, key)),
  // labelOf splits at the first equals sign, and trims both parts.
  ...Object.entries(labels).map(([name, value]) => tag('label', `${toField(name).replaceAll('=', '⟨U+003D⟩')}=${toField(value)}`, `${name}=${value}`)),
]
