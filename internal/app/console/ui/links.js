// @ts-check
// Links to a process, and to the processes of a kind.

import { h } from './dom.js'
import { short } from './text.js'

/** @param {string} id */
export const processAddress = (id) => `process?id=${encodeURIComponent(id)}`

/** @param {string} id */
export const processLink = (id) => h('a', { href: processAddress(id) }, short(id))

/** @param {string} kind */
export const kindAddress = (kind) => `processes?status=any&kind=${encodeURIComponent(kind)}`
