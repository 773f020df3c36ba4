// @ts-check
// The card of one question: what it is about, and the controls that answer it. What was typed is stored
// here and not only in the page, so that no refresh can lose it.

import { typedValue } from './actions.js'
import { answerOf, draftOf, FieldError, formOf, initialText, mayBeOmitted, needsValue, textsOf } from './answer_schema.js'
import { call, forget, now } from './api.js'
import { announce, refresh } from './app.js'
import { random } from './ask.js'
import { mayAnswer } from './caller.js'
import { h, update } from './dom.js'
import { processLink, tags } from './links.js'
import { payloadView } from './payload.js'
import { json, short, spaced, visible } from './text.js'
import { formats } from './text_formats.js'
import { instant, within } from './words.js'

/**
 * An element of the response of ListQuestions.
 * @typedef {object} Question
 * @property {string} process_id
 * @property {string} name
 * @property {number} number
 * @property {string} [kind]
 * @property {string[]} [keys]
 * @property {string[]} [approvers]
 * @property {Record<string, string>} [labels]
 * @property {number} asked_at_ms
 * @property {number} [deadline_ms]
 * @property {string} [title]
 * @property {unknown} [payload]
 * @property {unknown} [schema]
 */

/** These errors mean that the question or its job is over. */
const closedCodes = ['ReplayConflict', 'Terminal', 'NotFound']
const unknownCodes = ['Unreachable', 'OutcomeUnknown']

/** @type {(choice: unknown) => string | undefined} */
const valueName = (choice) => typeof choice === 'boolean' ? choice ? 'Yes' : 'No' : typeof choice === 'string' && choice ? spaced(choice) : json(choice)

/**
 * @param {import('./answer_schema.js').Field} field
 * @param {unknown} choice
 */
function choiceName({ schema }, choice) {
  const title = schema.choiceTitles instanceof Map && schema.choiceTitles.get(choice)
  return typeof title === 'string' && title.trim() ? title : valueName(choice)
}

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
    /** An answer was sent, and no response has said whether it was recorded. */
    this.inDoubt = false
    this.edited = false
    /** This browser has shown an earlier round of the question. */
    this.askedAgain = false
    /** It has shown a later one. */
    this.superseded = false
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
    const { process_id: job, kind, name, keys, labels, approvers = [] } = this.question
    const origin = [this.namesJob && processLink(job), this.namesJob && kind && short(kind), this.title !== name && short(name)].filter(Boolean)
    const problem = this.problemText()
    return h('div', { class: this.closed ? 'question closed' : 'question' },
      h('div', {},
        h('h3', {}, this.title),
        origin.length > 0 && h('p', { class: 'hint' }, origin.map((part, i) => [i > 0 && ' · ', h('bdi', {}, part)])),
        approvers.length > 0 && h('p', { class: 'hint' }, 'Approvers: ', approvers.map((approver, i) => [i > 0 && ', ', h('bdi', {}, spaced(approver))])),
        this.askedAgain && h('p', { class: 'hint' }, h('em', {}, 'Asked again.'), ' If the job could not use an earlier answer, its page says why.'),
        this.payload()),
      h('form', { novalidate: true, onsubmit: (/** @type {Event} */ event) => this.submit(event) },
        this.status(),
        mayAnswer(this.question) ? [
          h('div', { class: 'fields' }, this.inJSON ? this.jsonControl() : this.form?.shape !== 'decision' && this.form?.fields.map((_, i) => this.control(i))),
          h('div', { class: 'answers' }, this.buttons()),
        ] : h('p', { class: 'answers hint' }, approvers.length > 0 ? 'Only its approvers may answer.' : 'Your role may not answer questions.'),
        h('p', { class: 'problem', role: 'alert', tabindex: problem.length > 100 && 0 }, problem)),
      // These links come last, so that Tab reaches the same button on every card.
      this.namesJob && (keys || labels) && h('p', {}, tags(keys, labels)))
  }

  problemText() {
    if (this.inDoubt && this.closed) return 'This answer may have been recorded. The job’s page shows the answer that it has.'
    return this.problem
  }

  /** The status always has two lines, so that the card keeps its height. */
  status() {
    const due = this.question.deadline_ms
    /** @type {(first: unknown, second: string) => Element} */
    const lines = (first, second) => h('div', { class: 'status' }, h('p', {}, first), h('p', { class: 'hint' }, second))
    if (this.sending) return lines('Sending…', '')
    if (this.superseded && this.closed) return lines(h('em', {}, 'The job has asked again'), 'The new question is further down.')
    if (this.outcome) return lines(h('b', {}, this.outcome), 'Your answer is recorded.')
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
      oninput: (/** @type {{target: HTMLInputElement}} */ { target }) => {
        this.texts[i] = target.value
        this.edited = true
      },
      // Enter would send the fields that the reader has not come to yet.
      onkeydown: (/** @type {KeyboardEvent} */ event) => {
        if (event.key === 'Enter' && form.fields.length > 1 && !field.multiline) event.preventDefault()
      },
    }
    const textProps = { ...props, readonly: this.locked, autocomplete: 'off', placeholder: placeholder(type, format) }
    return h('label', { 'data-key': props.name },
      h('span', {}, field.label, (field.nullable || mayBeOmitted(field)) && ' (optional)'),
      field.choices && h('select', props, this.options(field, this.texts[i])),
      field.multiline && h('textarea', { ...textProps, rows: 6 }, withLineBreaks(this.texts[i])),
      !field.choices && !field.multiline && h('input', { ...textProps, value: this.texts[i] }),
      typeof description === 'string' && h('small', {}, description))
  }

  /**
   * A select cannot be read-only, and a disabled one would lose the focus. So its other options are disabled.
   * @param {import('./answer_schema.js').Field} field
   * @param {string} chosen
   */
  options(field, chosen) {
    /** @type {(value: string, name: string | undefined) => Element} */
    const option = (value, name) => h('option', { value, selected: value === chosen, disabled: this.locked && value !== chosen }, name)
    const empty = emptyChoice(field)
    return [empty !== undefined && option('', empty), field.choices?.map((choice, n) => option(String(n), choiceName(field, choice)))]
  }

  jsonControl() {
    const { schema } = this.question
    const oninput = (/** @type {{target: HTMLTextAreaElement}} */ { target }) => {
      this.jsonText = target.value
      this.edited = true
    }
    const text = withLineBreaks(this.jsonText)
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

  /** Switches between the form and JSON, and takes along what was typed. */
  switchControls() {
    const form = /** @type {import('./answer_schema.js').Form} */ (this.form)
    const draft = draftOf(form, this.texts)
    const hasOwnJSON = this.inJSON && this.jsonText !== draft && this.jsonText.trim() !== ''
    const texts = hasOwnJSON ? textsOfJSON(form, this.jsonText) : this.texts
    if (texts) {
      this.texts = texts
      this.jsonText = draft
      this.inJSON = !this.inJSON
    }
    this.problem = texts ? '' : 'The form cannot show this JSON. Correct it, or delete it to return to the form.'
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
      this.inDoubt = false
      announce(`${outcome}: ${this.title}`)
    } catch (error) {
      const { code, message } = /** @type {{code: string, message: string}} */ (error)
      this.problem = problemOf(code, message)
      this.inDoubt = unknownCodes.includes(code)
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
  return formats.get(format)?.example ?? visible(short(format))
}

/**
 * Returns the content of a text area, whose line breaks h would show as signs.
 * @param {string} text
 */
const withLineBreaks = (text) => document.createTextNode(text)

/**
 * Names what it means to choose no value. A field with a default always has one.
 * @param {import('./answer_schema.js').Field} field
 */
function emptyChoice(field) {
  if (field.nullable) return 'None'
  if (mayBeOmitted(field)) return 'Leave out'
  return initialText(field) === '' ? 'Choose…' : undefined
}

/**
 * @param {import('./answer_schema.js').Form} form
 * @param {string} text
 */
function textsOfJSON(form, text) {
  try {
    return textsOf(form, typedValue(text))
  } catch {
    return undefined
  }
}

/** @type {(code: string, message: string) => string} */
function problemOf(code, message) {
  if (closedCodes.includes(code)) return 'This answer was not recorded, because the question was closed first.'
  if (unknownCodes.includes(code)) return 'The answer may not have arrived. It is safe to send it again.'
  // The name of the question is on the card, and the room is better used for the reason.
  if (code === 'PayloadRejected') return message.replace(/ of question .*?, which stays open/, '')
  if (code === 'PermissionDenied') return 'Your token may not answer this question. Log in as one of its approvers.'
  return message
}
