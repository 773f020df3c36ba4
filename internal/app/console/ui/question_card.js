// @ts-check
// The card of one question: what it is about, and the controls that answer it. What was typed is stored
// here and not only in the page, so that no refresh can lose it.

import { typedValue } from './actions.js'
import { answerOf, FieldError, formOf, initialText, needsValue } from './answer_schema.js'
import { call, forget, now } from './api.js'
import { announce, refresh } from './app.js'
import { random } from './ask.js'
import { h, update } from './dom.js'
import { payloadView } from './payload.js'
import { processLink } from './rows.js'
import { json, short, spaced, visible } from './text.js'
import { instant, within } from './words.js'

/**
 * An element of the response of ListQuestions. GetJob has only the name, number and deadline.
 * @typedef {object} Question
 * @property {string} process_id
 * @property {string} name
 * @property {number} number
 * @property {string} [kind]
 * @property {number} [asked_at_ms]
 * @property {number} [deadline_ms]
 * @property {string} [title]
 * @property {unknown} [payload]
 * @property {unknown} [schema]
 */

/** @type {Record<string, string>} */
const problems = {
  PermissionDenied: 'Your token may not answer questions. Log in with that of an operator.',
  Unsupported: 'Questions cannot be answered here until all nodes are upgraded. Use holdfast job answer.',
}

/** These errors mean that the question or its job is over. */
const closedCodes = ['ReplayConflict', 'Terminal', 'NotFound']
const unknownCodes = ['Unreachable', 'OutcomeUnknown']

/** @type {Record<string, string>} */
const examples = { 'date-time': '2026-03-01T14:30:00Z', date: '2026-03-01', time: '14:30:00Z' }

/** @type {(choice: unknown) => string | undefined} */
const choiceName = (choice) => typeof choice === 'boolean' ? choice ? 'Yes' : 'No' : typeof choice === 'string' && choice ? spaced(choice) : json(choice)

/** About the time in which a reader notices that a card has moved. */
const reactionMs = 700
/** A smaller shift leaves the pointer on the same button, or on none. */
const harmlessPixels = 40

export class QuestionCard {
  /** @param {Question} question */
  constructor(question) {
    this.question = question
    /** Also the request ID, so an answer that is sent again counts once. */
    this.id = `question-${random(8)}`
    this.payload = payloadView(question.payload)
    this.form = formOf(question.schema)
    this.texts = this.form?.fields.map(initialText) ?? []
    this.inJSON = !this.form
    this.jsonText = ''
    /** False once the cluster no longer lists the question. */
    this.listed = true
    this.sending = false
    /** How this browser's answer has closed the question. */
    this.outcome = ''
    this.problem = ''
    /** A page that has the questions of several jobs names the job. */
    this.namesJob = false
    this.movedAt = -Infinity
  }

  get closed() {
    return !this.sending && (Boolean(this.outcome) || !this.listed)
  }

  get locked() {
    return this.sending || this.closed
  }

  get title() {
    return this.question.title?.trim() || this.question.name
  }

  top() {
    return document.getElementById(this.id)?.getBoundingClientRect().top ?? Infinity
  }

  /** Call it before a refresh changes the page, which may insert this card or something above it. */
  watchForMove() {
    const before = this.top()
    queueMicrotask(() => {
      if (Math.abs(this.top() - before) > harmlessPixels) this.movedAt = performance.now()
    })
  }

  /**
   * Reports whether a click was aimed at something else: the card has just moved under the pointer,
   * or the first click of a double click has changed the page. A key press has no detail.
   * @param {MouseEvent} event
   */
  isStray(event) {
    return event.detail > 1 || event.detail === 1 && performance.now() - this.movedAt < reactionMs
  }

  show() {
    return h('li', { id: this.id, 'data-key': this.id, 'data-row': true }, this.contents())
  }

  redraw() {
    const element = document.getElementById(this.id)
    if (element) update(element, this.contents())
  }

  contents() {
    const { process_id: job, kind, name } = this.question
    const origin = [this.namesJob && processLink(job), this.namesJob && kind && short(kind), this.title !== name && short(name)].filter(Boolean)
    return h('div', { class: this.closed ? 'question closed' : 'question' },
      h('div', {},
        h('h3', {}, this.title),
        origin.length > 0 && h('p', { class: 'hint' }, origin.map((part, i) => [i > 0 && ' · ', h('bdi', {}, part)])),
        this.payload()),
      h('form', { novalidate: true, onsubmit: (/** @type {Event} */ event) => this.submit(event) },
        this.status(),
        h('div', { class: 'fields' }, this.inJSON ? this.jsonControl() : this.form?.shape !== 'decision' && this.form?.fields.map((_, i) => this.control(i))),
        h('div', { class: 'answers' }, this.buttons()),
        h('p', { class: 'problem', role: 'alert', tabindex: this.problem.length > 100 && 0 }, this.problem)))
  }

  /** The status always has two lines, so that the card keeps its height. */
  status() {
    const due = this.question.deadline_ms
    /** @type {(first: unknown, second: string) => Element} */
    const lines = (first, second) => h('div', { class: 'status' }, h('p', {}, first), h('p', { class: 'hint' }, second))
    if (this.sending) return lines('Sending…', '')
    if (this.outcome) return lines(h('b', {}, this.outcome), 'The job has your answer.')
    if (!this.listed) return lines(h('b', {}, 'No longer open'), 'It was answered, expired or canceled.')
    if (!due) return lines('No deadline yet', 'The question is being sent.')
    if (due <= now()) return lines(h('em', {}, 'The deadline has passed'), instant(due))
    return lines(h(due - now() < 3_600_000 ? 'em' : 'span', {}, `Expires ${within(due, now())}`), instant(due))
  }

  /** @param {number} i */
  control(i) {
    const form = /** @type {import('./answer_schema.js').Form} */ (this.form)
    const field = form.fields[i]
    const { description, format, type } = field.schema
    const needed = needsValue(form, field)
    const props = {
      name: `field-${i}`, required: needed,
      oninput: (/** @type {{target: HTMLInputElement}} */ { target }) => void (this.texts[i] = target.value),
    }
    const control = field.choices
      ? h('select', props,
        h('option', { value: '' }, needed ? 'Choose…' : 'None'),
        field.choices.map((choice, n) => h('option', { value: n, selected: this.texts[i] === String(n) }, choiceName(choice))))
      : h('input', { ...props, value: this.texts[i], readonly: this.locked, autocomplete: 'off', placeholder: placeholder(type, format) })
    return h('label', { 'data-key': props.name },
      h('span', {}, field.label, !needed && ' (optional)'), control, typeof description === 'string' && h('small', {}, description))
  }

  jsonControl() {
    const { schema } = this.question
    const oninput = (/** @type {{target: HTMLTextAreaElement}} */ { target }) => void (this.jsonText = target.value)
    // A text area has line breaks, which h would show as signs.
    const text = document.createTextNode(this.jsonText)
    return [
      h('label', { 'data-key': 'json' }, h('span', {}, 'Answer (JSON)'), h('textarea', { name: 'json', rows: 3, required: true, readonly: this.locked, spellcheck: 'false', oninput }, text)),
      schema !== undefined && h('details', { 'data-key': 'schema' }, h('summary', {}, 'Schema'), h('pre', { tabindex: 0 }, json(schema, 2))),
    ]
  }

  buttons() {
    const about = short(this.title, 96) + (this.namesJob ? `, ${short(this.question.process_id)}` : '')
    // A disabled button would lose the focus, and the next Tab or Enter could reach another question.
    /** @type {(name: string, props: object) => Element} */
    const button = (name, props) => h('button', { 'data-key': name, 'aria-label': `${name}: ${about}`, 'aria-disabled': String(this.locked), ...props }, name)
    /** @type {(act: () => unknown) => object} */
    const click = (act) => ({ type: 'button', onclick: (/** @type {MouseEvent} */ event) => void (this.isStray(event) || this.locked || act()) })
    const decides = !this.inJSON && this.form?.shape === 'decision'
    return [
      decides && button('Approve', { class: 'strong', ...click(() => this.send(true, 'Approved')) }),
      decides && button('Reject', click(() => this.send(false, 'Rejected'))),
      !decides && button('Send answer', { class: 'strong', onclick: (/** @type {MouseEvent} */ event) => void (this.isStray(event) && event.preventDefault()) }),
      this.form && button(this.inJSON ? 'Use form' : 'Use JSON', { class: 'quiet', 'data-key': 'switch', ...click(() => this.switchControls()) }),
    ]
  }

  switchControls() {
    this.inJSON = !this.inJSON
    this.problem = ''
    if (this.inJSON && this.form && !this.jsonText) this.jsonText = draftJSON(this.form, this.texts)
    this.redraw()
  }

  /** @param {Event} event */
  submit(event) {
    event.preventDefault()
    if (this.locked) return
    try {
      const value = this.inJSON || !this.form ? typedValue(this.jsonText) : answerOf(this.form, this.texts)
      this.send(value, 'Answered')
    } catch (error) {
      this.problem = /** @type {Error} */ (error).message
      this.redraw()
      const name = error instanceof FieldError ? `field-${this.form?.fields.indexOf(error.field)}` : 'json'
      const control = /** @type {HTMLElement | null} */ (document.querySelector(`#${this.id} [name=${name}]`))
      control?.focus()
    }
  }

  /**
   * @param {unknown} value
   * @param {string} outcome
   */
  async send(value, outcome) {
    const { process_id: job, number } = this.question
    this.sending = true
    this.problem = ''
    this.redraw()
    try {
      await call('AnswerJob', { job_id: job, number, value, request_id: this.id })
      this.outcome = outcome
      announce(`${outcome}: ${this.title}`)
    } catch (error) {
      const { code, message } = /** @type {{code: string, message: string}} */ (error)
      this.problem = problemOf(code, message)
      if (closedCodes.includes(code)) this.listed = false
    }
    this.sending = false
    this.redraw()
    forget()
    refresh()
  }
}

/** @type {(type: string, format: unknown) => string} */
function placeholder(type, format) {
  if (type !== 'string') return type === 'integer' ? 'whole number' : 'number'
  if (typeof format !== 'string') return ''
  return Object.hasOwn(examples, format) ? examples[format] : visible(short(format))
}

/**
 * Returns the contents of a form as JSON, if they are complete.
 * @param {import('./answer_schema.js').Form} form
 * @param {string[]} texts
 */
function draftJSON(form, texts) {
  try {
    return json(answerOf(form, texts), 2) ?? ''
  } catch {
    return ''
  }
}

/** @type {(code: string, message: string) => string} */
function problemOf(code, message) {
  if (closedCodes.includes(code)) return 'This answer was not recorded, because the question was closed first.'
  if (unknownCodes.includes(code)) return 'The answer may not have arrived. It is safe to send it again.'
  // The name of the question is on the card, and the room is better used for the reason.
  if (code === 'PayloadRejected') return message.replace(/ of question .*?, which stays open/, '')
  return problems[code] ?? message
}
