// @ts-check
// Checks a text against the `format` and `pattern` of its schema. The cluster checks no format, and a
// job that cannot decode an answer has to ask again.

/** @param {string} text */
function isDate(text) {
  const day = new Date(`${text}T00:00:00Z`)
  // Date turns 30 February into a day in March.
  return /^\d{4}-\d\d-\d\d$/.test(text) && day.toJSON()?.startsWith(text) === true
}

/** @type {(text: string) => boolean} */
const isTime = (text) => /^([01]\d|2[0-3])(:[0-5]\d){2}(\.\d+)?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)?$/.test(text)

/** @type {(text: string) => boolean} */
const isInstant = (text) => isDate(text.slice(0, 10)) && text[10] === 'T' && isTime(text.slice(11)) && /[Z+-]/.test(text.slice(11))

/** @type {(text: string) => boolean} */
const isUUID = (text) => /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(text)

/** @type {Map<unknown, {name: string, example: string, accepts: (text: string) => boolean}>} */
export const formats = new Map([
  ['date', { name: 'a date', example: '2026-03-01', accepts: isDate }],
  ['time', { name: 'a time', example: '14:30:00', accepts: isTime }],
  ['date-time', { name: 'a date and time with a zone', example: '2026-03-01T14:30:00Z', accepts: isInstant }],
  ['uuid', { name: 'a UUID', example: '0f8fad5b-d9cb-469f-a165-70867728950e', accepts: isUUID }],
])

const mostMatchSteps = 1e8

/**
 * Reports whether a text is known not to match a pattern. A match can take hours and cannot be
 * interrupted, so it is tried only if its worst case is short. Without groups, a pattern has one choice
 * of length for its start and for each quantifier.
 * @param {string} text
 * @param {string} pattern
 */
export function violates(text, pattern) {
  const quantifiers = pattern.match(/[*+?,]/g)?.length ?? 0
  const steps = (text.length + 1) ** (quantifiers + 1) * (text.length + pattern.length)
  if (pattern.includes('(') || steps > mostMatchSteps) return false
  try {
    return !new RegExp(pattern, 'u').test(text)
  } catch {
    return false // it has the syntax of another language
  }
}
