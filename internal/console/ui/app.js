// Which page is shown, keeping it fresh, and the keys.

import { isStale, token } from './api.js'
import { h, update } from './dom.js'
import * as bulks from './bulks.js'
import * as limits from './limits.js'
import * as nodes from './nodes.js'
import * as overview from './overview.js'
import * as process from './process.js'
import * as processes from './processes.js'
import * as schedules from './schedules.js'

const pages = { '': overview, processes, process, schedules, limits, bulks, nodes }
const main = document.getElementById('main')
const notice = document.getElementById('notice')

// shown counts the pages that were opened: what was asked for an earlier one comes
// too late.
let shown = 0
let timer
// known tells that there is something on the page that is worth keeping.
let known = false

function here() {
  const name = location.pathname.split('/').pop()
  return { name, page: pages[name] ?? overview, params: new URLSearchParams(location.search) }
}

// go opens an address below /ui/.
export function go(address) {
  history.replaceState({ top: scrollY }, '')
  history.pushState(null, '', address || './')
  main.focus({ preventScroll: true })
  open()
}

// open shows the page of the present address, scrolled to where it was left.
async function open(top = 0) {
  shown++
  known = false
  const { name } = here()
  for (const link of document.querySelectorAll('nav a')) {
    const active = link.getAttribute('href').replace('./', '') === (name === 'process' ? 'processes' : name)
    active ? link.setAttribute('aria-current', 'page') : link.removeAttribute('aria-current')
  }
  main.setAttribute('aria-busy', 'true')
  await refresh()
  scrollTo(0, top)
}

// refresh asks anew for what is shown, and goes on doing so.
export async function refresh() {
  clearTimeout(timer)
  const asked = shown
  const { page, params } = here()
  const began = performance.now()
  try {
    const data = await page.load(params)
    if (asked !== shown) return
    update(main, page.show(data, params))
    known = true
    say(isStale() ? 'Nobody leads the cluster now. This is what the node knew last, and may be old.' : '')
  } catch (error) {
    if (asked !== shown) return
    failed(error)
  }
  document.title = `${page.title(params)} · Holdfast`
  main.removeAttribute('aria-busy')
  document.getElementById('leave').hidden = !token.get()
  clearTimeout(timer)
  if (!document.hidden && !main.querySelector('#login')) {
    // What takes the cluster long is asked for less often.
    timer = setTimeout(refresh, Math.max(page.every, 20 * (performance.now() - began)))
  }
}

function say(text) {
  notice.hidden = !text
  if (notice.textContent !== text) notice.textContent = text
}

function failed(error) {
  if (error.code === 'Unauthenticated') return login(error)
  // What was known is worth more than an empty page.
  if (known) return say(`${error.message} This is what was known before.`)
  say('')
  update(main, h('section', { class: 'lead' }, h('h1', {}, h('em', {}, error.code === 'NotFound' ? 'There is no such process.' : 'That did not work.')), h('p', {}, error.message)))
}

function login(error) {
  if (main.querySelector('#login')) return
  const form = h('form', {
    id: 'login',
    onsubmit(event) {
      event.preventDefault()
      token.set(new FormData(event.currentTarget).get('token').trim())
      main.replaceChildren()
      open()
    },
  },
  h('label', {}, h('span', {}, 'Token'), h('input', { name: 'token', type: 'password', required: true, autocomplete: 'off' })),
  h('button', { class: 'strong' }, 'Log in'))
  update(main, h('section', { class: 'lead' }, h('h1', {}, 'Who are you?'),
    h('p', {}, token.get() ? error.message : 'This cluster answers those whom it knows. An operator makes a token with: '),
    !token.get() && h('p', {}, h('code', {}, 'holdfast token create --name me --role operator'))), form)
  token.clear()
  main.querySelector('input').focus()
}

document.getElementById('leave').onclick = () => {
  token.clear()
  open()
}

document.getElementById('find').onsubmit = (event) => {
  event.preventDefault()
  const input = event.currentTarget.elements.id
  const id = input.value.trim()
  if (!id) return
  input.value = ''
  input.blur()
  go(processes.processAddress(id))
}

addEventListener('popstate', (event) => open(event.state?.top))
document.addEventListener('visibilitychange', () => document.hidden ? clearTimeout(timer) : refresh())
document.addEventListener('click', (event) => {
  const link = event.target.closest('a[href]')
  if (!link || event.defaultPrevented || event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return
  if (link.getAttribute('href').startsWith('#')) return
  event.preventDefault()
  go(link.getAttribute('href'))
})

const keys = {
  '/': ['find a process', () => document.querySelector('#find input').focus()],
  o: ['overview', () => go('./')],
  p: ['processes', () => go('processes')],
  s: ['schedules', () => go('schedules')],
  l: ['limits', () => go('limits')],
  b: ['repairs', () => go('bulks')],
  n: ['nodes', () => go('nodes')],
  j: ['next row', () => step(1)],
  k: ['row before', () => step(-1)],
  '?': ['these keys', () => help()],
}

function step(by) {
  const rows = [...main.querySelectorAll('[data-row] a')]
  const at = rows.indexOf(document.activeElement)
  rows[at < 0 ? 0 : Math.min(Math.max(at + by, 0), rows.length - 1)]?.focus()
}

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest('input, textarea, select, dialog')) return
  const key = { ArrowDown: 'j', ArrowUp: 'k' }[event.key] ?? event.key
  if (!keys[key] || (key !== event.key && !document.activeElement.closest('[data-row]'))) return
  event.preventDefault()
  keys[key][1]()
})

function help() {
  const dialog = h('dialog', { 'aria-label': 'Keys' },
    h('h2', {}, 'Keys'),
    h('dl', { class: 'keys' }, Object.entries(keys).map(([key, [does]]) => h('div', {}, h('dt', {}, h('kbd', {}, key)), h('dd', {}, does)))),
    h('form', { method: 'dialog', class: 'buttons' }, h('button', {}, 'Close')))
  dialog.addEventListener('close', () => dialog.remove())
  document.body.append(dialog)
  dialog.showModal()
}
document.getElementById('help').onclick = help

open()
