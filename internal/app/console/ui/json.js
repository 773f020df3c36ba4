// @ts-check
// JSON in which every number keeps its digits. JSON.parse rounds to 53 bits, and not every browser
// has JSON.rawJSON.

// A number passes through the built-in functions as a string with this prefix. It is random, so
// that no string of a user's is taken for one.
const mark = `number-${crypto.getRandomValues(new Uint32Array(4)).join('-')}:`
const marked = new RegExp(`"${mark}([^"]+)"`, 'g')

const stringOrNumber = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g

/** A number that JavaScript would round, or write differently. */
class Digits {
  /** @param {string} text */
  constructor(text) {
    this.text = text
  }

  toString() {
    return this.text
  }

  toJSON() {
    return mark + this.text
  }
}

/** @type {(value: unknown) => boolean} */
export const isNumber = (value) => typeof value === 'number' || value instanceof Digits

/**
 * Like JSON.parse. Pass the result to {@link stringify}, never to JSON.stringify.
 * @param {string} text
 * @returns {any}
 */
export function parse(text) {
  const rounded = JSON.parse(text) // also rejects what quoting would make valid, such as {1e0: 2}
  const quoted = text.replace(stringOrNumber, (token) => token[0] === '"' || String(Number(token)) === token ? token : `"${mark}${token}"`)
  if (quoted.length === text.length) return rounded
  return JSON.parse(quoted, (_, value) => typeof value === 'string' && value.startsWith(mark) ? new Digits(value.slice(mark.length)) : value)
}

/**
 * @param {unknown} value
 * @param {number} [indent]
 * @returns {string | undefined}
 */
export const stringify = (value, indent) => JSON.stringify(value, null, indent)?.replace(marked, '$1')
