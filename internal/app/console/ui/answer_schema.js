// @ts-check
// Reads the JSON Schema of an answer as the fields of a form, and what was typed into them as a value.

import { isNumber, parse } from './json.js'
import { fromField, fromSigns, json, toField, visible } from './text.js'
import { formats, violates } from './text_formats.js'

/**
 * @typedef {Record<string, any>} Schema
 *
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {Schema} schema Without references, and without its alternative null.
 * @property {unknown[] | undefined} choices The values of a boolean or an enum.
 * @property {boolean} multiline
 * @property {boolean} nullable
 * @property {boolean} required
 *
 * @typedef {object} Form
 * @property {'decision' | 'value' | 'object'} shape A decision is a boolean, and a value any other single field.
 * @property {Field[]} fields
 */

const mostFields = 30
const mostChoices = 200
/** References can form a cycle, or multiply. This many schemas are read for one form. */
const mostVisits = 2000
const mostLevels = 10

/** @type {(value: unknown) => value is Schema} */
const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value) && !isNumber(value)

/** @type {(value: unknown) => any[]} */
const listOf = (value) => Array.isArray(value) ? value : []

/** @type {(schema: Schema) => unknown[] | undefined} */
const valuesOf = (schema) => 'const' in schema ? [schema.const] : Array.isArray(schema.enum) ? schema.enum : undefined

/** Resolves the schemas of one document. */
class Resolver {
  /** @param {Schema} root */
  constructor(root) {
    this.root = root
    this.visits = 0
  }

  /** @param {unknown} reference */
  target(reference) {
    const [start, ...path] = String(reference).split('/')
    if (start !== '#') return undefined
    return path.reduce((/** @type {any} */ schema, name) => schema?.[name.replaceAll('~1', '/').replaceAll('~0', '~')], this.root)
  }

  /**
   * Returns the alternatives of a schema, each with at most one type. {} stands for what it cannot read.
   * @param {unknown} schema
   * @returns {Schema[]}
   */
  alternatives(schema, level = 0) {
    this.visits++
    if (!isObject(schema) || this.visits > mostVisits || level > mostLevels) return [{}]
    const { $ref: reference, allOf, anyOf, oneOf, ...own } = schema
    if (listOf(allOf).length > 1) return [{}]
    const inner = reference === undefined ? allOf ?? anyOf ?? oneOf : [this.target(reference)]
    if (inner === undefined) return Array.isArray(own.type) ? own.type.map((type) => ({ ...own, type })) : [own]
    // The title of a definition is the name of a type, which does not label a field. That of a
    // constant among several names a choice.
    return listOf(inner).flatMap((part) => this.alternatives(part, level + 1)).map((part) => {
      const choiceTitle = inner.length > 1 && 'const' in part ? part.title : undefined
      return { choiceTitle, ...part, title: undefined, ...own }
    })
  }

  /**
   * Returns the one type that a schema allows besides null, or {}. Enums are merged.
   * @param {unknown} given
   * @returns {{schema: Schema, nullable: boolean}}
   */
  resolve(given) {
    const all = this.alternatives(given)
    const others = all.filter((part) => part.type !== 'null' && part.const !== null)
    const nullable = others.length < all.length || others.some((part) => valuesOf(part)?.includes(null))
    // A decimal is a number or a string, and only the string keeps its digits in every decoder.
    const isDecimal = others.map((part) => part.type).join() === 'number,string' && !others.some(valuesOf)
    if (isDecimal) return { schema: others[1], nullable }
    if (others.length === 0 || !others.every(valuesOf)) return { schema: others.length === 1 ? others[0] : {}, nullable }
    const values = new Set(others.flatMap(valuesOf).filter((value) => value !== null))
    const choiceTitles = new Map(others.map((part) => [part.const, part.choiceTitle]))
    return { schema: { ...others[0], enum: [...values], choiceTitles }, nullable }
  }
}

/**
 * Returns nothing for a schema that needs more than one control.
 * @param {{schema: Schema, nullable: boolean}} resolved
 * @param {string} name
 * @param {boolean} required
 * @returns {Field | undefined}
 */
function fieldOf({ schema, nullable }, name, required) {
  const choices = schema.enum ?? (schema.type === 'boolean' ? [true, false] : undefined)
  const simple = choices ? Array.isArray(choices) && choices.length > 0 && choices.length <= mostChoices : ['string', 'number', 'integer'].includes(schema.type)
  if (!simple) return undefined
  const label = typeof schema.title === 'string' && schema.title.trim() ? schema.title : name.trim() || json(name)
  const multiline = !choices && typeof schema.default === 'string' && schema.default.includes('\n')
  return { name, label: String(label), schema, choices, multiline, nullable, required }
}

/**
 * Returns the form for a schema, or nothing if the answer has to be written as JSON.
 * @param {unknown} root
 * @returns {Form | undefined}
 */
export function formOf(root) {
  if (!isObject(root)) return undefined
  const resolver = new Resolver(root)
  const { schema, nullable } = resolver.resolve(root)
  if (schema.type !== 'object') {
    const field = fieldOf({ schema: { ...schema, title: undefined }, nullable }, 'Answer', true)
    return field && { shape: schema.type === 'boolean' && !schema.enum ? 'decision' : 'value', fields: [field] }
  }
  // A schema sets additionalProperties if its list of properties is incomplete.
  if (!isObject(schema.properties) || schema.additionalProperties === true) return undefined
  const names = Object.keys(schema.properties)
  const required = listOf(schema.required)
  if (names.length === 0 || names.length > mostFields || !required.every((name) => names.includes(name))) return undefined
  const fields = names.map((name) => fieldOf(resolver.resolve(schema.properties[name]), name, required.includes(name)))
  return fields.every((field) => field !== undefined) ? { shape: 'object', fields } : undefined
}

/**
 * Returns the text that stands for a value in a field, if there is one. That of a choice is its index.
 * @param {Field} field
 * @param {unknown} value
 * @returns {string | undefined}
 */
function textOf({ schema, choices, multiline, nullable }, value) {
  if (value === null) return nullable ? '' : undefined
  if (choices) {
    const index = choices.findIndex((choice) => json(choice) === json(value))
    return index < 0 ? undefined : String(index)
  }
  if (schema.type !== 'string') return isNumber(value) ? String(value) : undefined
  if (typeof value !== 'string' || value === '' && nullable) return undefined
  return multiline ? value.split('\n').map(visible).join('\n') : toField(value)
}

/**
 * Returns what a field holds at first.
 * @param {Field} field
 */
export const initialText = (field) => textOf(field, field.schema.default) ?? ''

/**
 * Returns the texts of the fields for an answer, or nothing if the form cannot show all of it.
 * @param {Form} form
 * @param {unknown} answer
 * @returns {string[] | undefined}
 */
export function textsOf({ shape, fields }, answer) {
  const values = shape === 'object' ? answer : { [fields[0].name]: answer }
  if (!isObject(values) || !Object.keys(values).every((name) => fields.some((field) => field.name === name))) return undefined
  const texts = fields.map((field) => Object.hasOwn(values, field.name) ? textOf(field, values[field.name]) : initialText(field))
  return texts.every((text) => text !== undefined) ? texts : undefined
}

/** What is wrong with the text of a field. */
export class FieldError extends Error {
  /**
   * @param {Field} field
   * @param {string} problem
   */
  constructor(field, problem) {
    super(`${field.label} ${problem}.`)
    this.field = field
  }
}

/** @type {Record<string, [string, (value: number, bound: number) => boolean]>} */
const bounds = {
  minimum: ['at least', (value, bound) => value >= bound],
  maximum: ['at most', (value, bound) => value <= bound],
  exclusiveMinimum: ['more than', (value, bound) => value > bound],
  exclusiveMaximum: ['less than', (value, bound) => value < bound],
}

/**
 * @param {Field} field
 * @param {string} text
 */
function numberOf(field, text) {
  const whole = field.schema.type === 'integer'
  const syntax = whole ? /^-?(0|[1-9]\d*)$/ : /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/
  if (!syntax.test(text)) throw new FieldError(field, whole ? 'must be a whole number, such as 1200' : 'must be a number, such as 1200.5')
  for (const [keyword, [words, holds]] of Object.entries(bounds)) {
    const bound = field.schema[keyword]
    if (isNumber(bound) && !holds(Number(text), Number(bound))) throw new FieldError(field, `must be ${words} ${bound}`)
  }
  return parse(text)
}

/**
 * @param {Field} field
 * @param {string} text
 */
function stringOf(field, text) {
  const { minLength, maxLength, pattern } = field.schema
  const length = [...text].length
  if (length < minLength) throw new FieldError(field, length === 0 ? 'needs a value' : `must have at least ${minLength} characters`)
  if (length > maxLength) throw new FieldError(field, `must have at most ${maxLength} characters`)
  const format = formats.get(field.schema.format)
  if (format && !format.accepts(text)) throw new FieldError(field, `must be ${format.name}, such as ${format.example}`)
  if (typeof pattern === 'string' && violates(text, pattern)) throw new FieldError(field, `must match the pattern ${pattern}`)
  return text
}

/**
 * Reports whether a field may be left out. One with a default may not, because the job would then get
 * a value that the form no longer shows.
 * @param {Field} field
 */
export const mayBeOmitted = (field) => !field.required && initialText(field) === ''

/**
 * Reports whether a field must be filled in. In an object, the empty string is an ordinary value of a text.
 * @param {Form} form
 * @param {Field} field
 */
export function needsValue(form, field) {
  const { schema, choices, nullable } = field
  const plainText = schema.type === 'string' && !choices && !schema.format && !schema.pattern && !(schema.minLength > 0)
  return !mayBeOmitted(field) && !nullable && !(plainText && form.shape === 'object')
}

/**
 * Returns undefined for a field that is left out.
 * @param {Form} form
 * @param {Field} field
 * @param {string} typed
 */
function valueOf(form, field, typed) {
  const { schema, choices } = field
  const text = field.multiline ? fromSigns(typed) : fromField(typed)
  if (text !== '') return choices ? choices[Number(text)] : schema.type === 'string' ? stringOf(field, text) : numberOf(field, text)
  if (needsValue(form, field)) throw new FieldError(field, 'needs a value')
  if (field.nullable) return null
  return mayBeOmitted(field) ? undefined : ''
}

/** @type {(form: Form, values: unknown[]) => unknown} */
const assembled = (form, values) => form.shape === 'object' ? Object.fromEntries(form.fields.map(({ name }, i) => [name, values[i]])) : values[0]

/**
 * Returns the answer for the texts of the fields, or throws a {@link FieldError}.
 * @param {Form} form
 * @param {string[]} texts
 */
export function answerOf(form, texts) {
  return assembled(form, form.fields.map((field, i) => valueOf(form, field, texts[i])))
}

/**
 * Returns the contents of a form as JSON. A field that is not valid yet has its text.
 * @param {Form} form
 * @param {string[]} texts
 */
export function draftOf(form, texts) {
  const values = form.fields.map((field, i) => {
    try {
      return valueOf(form, field, texts[i])
    } catch {
      return fromField(texts[i]) || undefined
    }
  })
  return json(assembled(form, values), 2) ?? ''
}
