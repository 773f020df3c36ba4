// Which page is shown, keeping it fresh, and the keys.

import { forget, isStale, token } from './api.js'
import { identify, identity, mayOpen } from './caller.js'
import { field, focusPage, h, narrow, showDialog, update } from './dom.js'
import { processAddress } from './links.js'
import { fromField, spaced, visible } from './text.js'

let pages
const main = document.getElementById('main')
const notice = document.getElementById('notice')

// shown counts the pages that were opened, and loads the times that one was asked for: the
// answer to an earlier load comes too late.
let shown = 0
let loads = 0
let timer
// known tells that there is something on the page that is worth keeping.
let known = false

// visit changes whenever a page is opened, and not when it is refreshed.
export const visit = () => shown

function here() {
  const name = location.pathname.split('/').pop()
  return { name, page: pages[name] ?? pages[''], params: new URLSearchParams(location.search) }
}

// go opens an address below /ui/. With stay, the focus and the place on the page stay as
// they are, as somebody needs it who fills in a form.
export async function go(address, { stay } = {}) {
  history.replaceState({ top: scrollY }, '')
  history.pushState(null, '', address || './')
  if (!stay) return arrive()
  const data = await open()
  if (data) announce(here().page.spoken(data))
}

// arrive opens the present address, scrolled to where it was left, and has its heading read.
async function arrive(top = 0) {
  main.focus({ preventScroll: true })
  const opening = open()
  const asked = shown
  await opening
  if (asked !== shown) return
  scrollTo(0, top)
  if (document.activeElement === main) focusPage()
}

// open shows the page of the present address, and returns its data.
function open() {
  shown++
  known = false
  forget()
  main.setAttribute('aria-busy', 'true')
  return refresh()
}

// updateHeader offers the pages that the user may open. A role without the overview starts at the first of them.
function updateHeader() {
  const links = [...document.querySelectorAll('header nav a')]
  for (const link of links) link.hidden = !mayOpen(link.getAttribute('href'))
  document.getElementById('find').hidden = !mayOpen('process')
  if (!here().name && !mayOpen('./')) history.replaceState(null, '', links.find((link) => !link.hidden)?.href)
  const { name } = here()
  for (const link of links) {
    const active = link.pathname.split('/').pop() === ({ process: 'processes', lock: 'locks' }[name] ?? name)
    active ? link.setAttribute('aria-current', 'page') : link.removeAttribute('aria-current')
  }
}

function showIdentity() {
  const { label, names } = identity()
  update(document.getElementById('who'), names.map((name, i) => [i > 0 ? ', ' : label, h('bdi', {}, spaced(name))]))
}

// announce tells a screen reader of a change that others see.
export const announce = (text) => document.getElementById('spoken').replaceChildren(h('span', {}, text))

// refresh asks anew for what is shown, and goes on doing so.
export async function refresh() {
  clearTimeout(timer)
  const asked = ++loads
  const denied = await identify()
  if (asked !== loads) return
  updateHeader()
  const { page, params } = here()
  const began = performance.now()
  let data
  try {
    if (denied) {
      known = false
      throw Object.assign(denied, { heading: 'Access denied.' })
    }
    data = await page.load(params)
    if (asked !== loads) return
    if (data.redirect) {
      history.replaceState(null, '', data.redirect)
      return arrive()
    }
    update(main, page.show(data, params))
    known = true
    say(isStale() ? 'The cluster has no leader. Showing this node’s local state, which may be stale.' : '')
  } catch (error) {
    if (asked !== loads) return
    failed(error)
  }
  document.title = visible(`${page.title(params)} · Holdfast`)
  main.removeAttribute('aria-busy')
  document.getElementById('leave').hidden = !token.get()
  showIdentity()
  clearTimeout(timer)
  if (!document.hidden && !main.querySelector('#login')) {
    // What takes the cluster long is asked for less often, but one slow answer does not stop the page for minutes.
    timer = setTimeout(refresh, Math.max(page.every, Math.min(20 * (performance.now() - began), 15_000)))
  }
  return data
}

const say = (text) => update(notice, text)

function failed(error) {
  if (error.code === 'Unauthenticated') return login(error)
  if (error.code === 'SessionEnded') {
    error.heading = 'Sign-in required.'
    error.advice = h('button', { type: 'button', onclick: () => error.signIn ? location.assign(error.signIn) : location.reload() }, 'Sign in again')
  }
  // What was known is worth more than an empty page.
  if (known) return say([`${error.message} Showing the last data received.`, error.advice && [' ', error.advice]])
  say('')
  const { page, params } = here()
  if (error.code === 'InvalidArgument' && page.filterForm) {
    return update(main, h('section', { class: 'lead short' }, h('h1', {}, page.title(params))), page.filterForm(params), h('p', { class: 'problem', role: 'alert' }, error.message))
  }
  update(main, h('section', { class: 'lead' }, h('h1', {}, h('em', {}, error.code === 'NotFound' ? `${here().name === 'bulks' ? 'Bulk operation' : 'Job'} not found.` : error.heading ?? 'The request failed.')),
    h('p', {}, error.message),
    error.advice && h('p', {}, error.advice)))
}

function login(error) {
  if (main.querySelector('#login')) return
  const form = h('form', {
    id: 'login',
    onsubmit(event) {
      event.preventDefault()
      token.set(new FormData(event.currentTarget).get('token').trim())
      main.replaceChildren()
      arrive()
    },
  },
  field('Token', h('input', { name: 'token', type: 'password', required: true, autocomplete: 'off' })),
  h('button', { class: 'strong' }, 'Log in'))
  update(main, h('section', { class: 'lead' }, h('h1', {}, 'Authentication required'),
    h('p', {}, token.get() ? error.message : 'Enter an access token. An operator can create one with: '),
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
  const id = fromField(input.value)
  if (!id) return
  input.value = ''
  go(processAddress(id))
}

addEventListener('popstate', (event) => arrive(event.state?.top))
narrow.addEventListener('change', refresh)
document.addEventListener('visibilitychange', () => document.hidden ? clearTimeout(timer) : refresh())
document.addEventListener('click', (event) => {
  const link = event.target.closest('a[href]')
  if (!link || event.defaultPrevented || event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return
  event.preventDefault()
  link.hash ? focusPage() : go(link.getAttribute('href'))
})

const pageKey = (does, address) => [does, () => go(address), address]
const usable = ([, , address]) => !address || mayOpen(address)

const keys = {
  '/': ['find a job', () => document.querySelector('#find input').focus(), 'process'],
  o: pageKey('overview', './'),
  i: pageKey('inbox', 'inbox'),
  p: pageKey('jobs', 'processes?status=any'),
  f: pageKey('failures', 'failures'),
  a: pageKey('activity', 'activity'),
  w: pageKey('workers', 'workers'),
  s: pageKey('schedules', 'schedules'),
  l: pageKey('limits', 'limits'),
  x: pageKey('locks', 'locks'),
  b: pageKey('bulk operations', 'bulks'),
  n: pageKey('nodes', 'nodes'),
  j: ['next row', () => step(1)],
  k: ['previous row', () => step(-1)],
  '?': ['show shortcuts', () => help()],
}

function step(by) {
  const rows = [...main.querySelectorAll('[data-row]')].map((row) => row.querySelector('a, button')).filter(Boolean)
  const at = rows.findIndex((first) => first.closest('[data-row]').contains(document.activeElement))
  rows[at < 0 ? 0 : Math.min(Math.max(at + by, 0), rows.length - 1)]?.focus()
}

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest('input, textarea, select, dialog')) return
  const key = { ArrowDown: 'j', ArrowUp: 'k' }[event.key] ?? event.key
  if (!keys[key] || !usable(keys[key]) || (key !== event.key && !document.activeElement.matches('[data-row] :is(a, button)'))) return
  event.preventDefault()
  keys[key][1]()
})

function help() {
  showDialog({ 'aria-label': 'Keyboard shortcuts' },
    h('h2', {}, 'Keyboard shortcuts'),
    h('dl', { class: 'keys' }, Object.entries(keys).filter(([, shortcut]) => usable(shortcut)).map(([key, [does]]) => h('div', {}, h('dt', {}, h('kbd', {}, key)), h('dd', {}, does)))),
    h('form', { method: 'dialog', class: 'buttons' }, h('button', {}, 'Close')))
}
document.getElementById('help').onclick = help

// The pages import this module, so main.js passes them in.
export function start(pagesByName) {
  pages = pagesByName
  open()
}
