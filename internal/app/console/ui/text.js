// Text of others, shown as what it is: no character hides, or turns its neighbours around.

import { stringify } from './json.js'

// The first branch is a bracket that would pass for one of our signs. The selector that
// gives an emoji its colours is left alone, and so is the joiner between its parts.
const hidden = /⟨(?=U\+)|(?! |(?<=\p{Extended_Pictographic})\uFE0F|\uFE0F\u20E3|(?<=[\p{Extended_Pictographic}\p{Emoji_Modifier}]\uFE0F?)\u200D\p{Extended_Pictographic})[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu
// A non-breaking space between words is ordinary text. JSON and commands escape it, since it differs from a space there.
const hiddenInText = new RegExp(`(?!(?<=\\S)[\u00A0\u202F]\\S)(?:${hidden.source})`, 'gu')

const hex = (code) => code.toString(16).toUpperCase().padStart(4, '0')
const sign = (character) => `⟨U+${hex(character.codePointAt(0))}⟩`

// visible puts a sign such as ⟨U+202E⟩ for each character that cannot be seen. dom.js
// calls it for all text, so pages do not.
export const visible = (text) => text.replace(hiddenInText, sign)

// toField is the text for a field of a form, and fromField takes it back.
export const toField = (text) => visible(text).replace(/^ | $/g, sign)

export const fromField = (text) => fromSigns(text.trim())

export const fromSigns = (text) => text.replace(/⟨U\+((?:10|[\dA-F])?[\dA-F]{4})⟩/g, (_, code) => String.fromCodePoint(parseInt(code, 16)))

// spaced shows the spaces of a name that a browser would swallow.
export const spaced = (name) => name.replace(/^ | $| (?= )|(?<= ) /g, '␣')

// short leaves out the middle of a long name, since names often differ at their end.
export function short(name, most = 48) {
  const characters = spaced(name).match(/.\uFE0F?(?:[\u200D\u00A0\u202F].\uFE0F?){0,3}/gsu) ?? [] // joined characters stay together
  if (fitting(characters, most) === characters.length) return characters.join('')
  const tail = fitting([...characters].reverse(), most / 3)
  return [...characters.slice(0, fitting(characters, most * 2 / 3 - 1)), '…', ...characters.slice(characters.length - tail)].join('')
}

// fitting counts the first characters that have room in a width.
function fitting(characters, width) {
  const over = characters.findIndex((character) => (width -= visible(character).length) < 0)
  return over < 0 ? characters.length : over
}

// json writes hidden characters as escapes, so a copy of the text has the same value.
export const json = (value, indent) => stringify(value, indent)?.replace(hidden,
  (character) => character === '\n' ? character : character.split('').map((unit) => `\\u${hex(unit.charCodeAt(0))}`).join(''))

// shellOperand quotes the last argument of a suggested command, so that it is safe to paste. It
// follows ShellOperand in internal/core/rules, which explains the escapes.
export function shellOperand(text) {
  const octal = (character) => [...new TextEncoder().encode(character)].map((byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('')
  const escaped = text.replace(/['\\]| (?= )/g, octal).replace(hidden, octal)
  const word = escaped !== text ? `$'${escaped}'` : /^[-_./:,@\p{L}\p{Nd}]+$/u.test(text) ? text : `'${text}'`
  return text.startsWith('-') ? `-- ${word}` : word
}
