// The one question before each action.

import { call, forget } from './api.js'
import { announce, go, refresh } from './app.js'
import { may } from './caller.js'
import { field, h, showDialog, update } from './dom.js'

export const random = (bytes) => [...crypto.getRandomValues(new Uint8Array(bytes))].map((byte) => byte.toString(16).padStart(2, '0')).join('')

export const rejection = (error) => h('p', { class: 'problem', role: 'alert' }, error.message)

// A preview can be costly, so it waits for a pause in the typing.
const typingPauseMs = 250

// ask shows a dialog, and acts when it is confirmed. text tells what will happen, and to
// how many. If it is a function, it asks the cluster, and nobody can confirm before the
// answer is there. verify throws if the dialog no longer shows the truth. act gets the fields
// and a request ID, which stays the same after a lost response, so that nothing happens twice.
// If act returns an address, that page is opened.
// choices are the fields that text depends on: it gets their values, and is called again when
// they change. It may return { plan, button, rejected }, and a rejected plan cannot be confirmed.
/**
 * @typedef {Record<string, string>} Values
 * @typedef {{id: string, sequence: number, floor: number}} Session
 * @param {{title: string, text: string | ((values: Values) => Promise<unknown>), button: string, keep?: string,
 *   choices?: unknown[], fields?: unknown[], reason?: boolean, verify?: (values: Values) => Promise<void>, act: (values: Values, session: Session) => unknown}} options
 */
export function ask({ title, text, button, keep = 'Not now', choices = [], fields = [], reason = true, verify, act }) {
  let pending // the request ID of a write whose outcome is unknown
  const problem = h('p', { class: 'problem', role: 'alert' })
  const leave = h('button', { type: 'button', onclick: () => dialog.close() }, keep)
  const send = h('button', { class: 'strong' }, button)
  const told = h('div', { id: 'told', 'aria-live': 'polite' }, typeof text === 'string' ? text : 'Loading preview…')
  const chosen = h('div', { class: 'choices', oninput: () => schedulePreview(typingPauseMs) }, choices)
  const inputs = h('div', { class: 'inputs' }, chosen, fields,
    reason && field('Reason', h('input', { name: 'reason', required: true, autocomplete: 'off', maxlength: 500 })))
  const values = () => Object.fromEntries(new FormData(send.form))
  let timer
  let previews = Promise.resolve() // one at a time
  function schedulePreview(delayMs) {
    send.disabled = true
    clearTimeout(timer)
    timer = setTimeout(() => { previews = previews.then(preview.bind(null, timer)) }, delayMs)
  }
  async function preview(asked) {
    const answer = asked === timer && await text(values()).catch((error) => ({ plan: rejection(error), rejected: true }))
    if (asked !== timer) return // the choices have changed since
    update(told, answer.plan ?? answer)
    update(problem)
    update(send, answer.button ?? button)
    send.disabled = Boolean(answer.rejected)
    told.querySelector('.problem')?.scrollIntoView({ block: 'nearest' })
  }
  if (typeof text !== 'string') schedulePreview(0)
  async function onsubmit(event) {
    event.preventDefault()
    const focused = document.activeElement
    send.disabled = true
    inputs.inert = true
    update(problem)
    let session = pending
    try {
      if (!pending) await verify?.(values())
      session ??= { id: (await call('OpenSession')).session_id, sequence: 1, floor: 1 }
      const next = await act(values(), session)
      dialog.close()
      forget()
      announce('Done.')
      typeof next === 'string' ? go(next) : refresh()
    } catch (error) {
      if (error.inDoubt) pending = session
      update(problem, error.message, pending && ' The action may have been applied. It is safe to confirm again.')
      send.disabled = false
      inputs.inert = Boolean(pending) // a repeat must be the same request
      const refocused = pending ? send : focused
      refocused.focus()
      problem.scrollIntoView({ block: 'nearest' })
    }
  }
  const dialog = showDialog({ 'aria-labelledby': 'asked', 'aria-describedby': 'told' }, h('form', { onsubmit },
    h('h2', { id: 'asked' }, title), told, inputs, problem,
    h('div', { class: 'buttons' }, leave, send)))
  // The Enter that opened the dialog must not confirm it too, if it is held down.
  const first = dialog.querySelector('input:not([type=checkbox]), select, textarea') ?? leave
  first.focus()
}

// action is the button of an action. A screen reader hears what it is for, since a page
// may have many of one name. There is no button unless the user may call method.
// While another page or filter is loading, the buttons still belong to the previous one, and do nothing.
export const action = (method, name, of, act) => may(method) &&
  h('button', { type: 'button', 'data-key': name, 'aria-label': of && `${name} ${of}`, onclick: ({ target }) => target.closest('main[aria-busy]') || act() }, name)
