// The calls of the JSON API, which is all that this page asks.

import { parse, stringify } from './json.js'
import { sentence } from './words.js'

const tokenName = 'holdfast-token'

export const token = {
  get: () => sessionStorage.getItem(tokenName),
  set: (secret) => sessionStorage.setItem(tokenName, secret),
  clear: () => sessionStorage.removeItem(tokenName),
}

// CallError is a refusal of the API: see docs/reference/errors.md. Its code is Unreachable if
// there was no answer, and SessionEnded if the user must sign in at a proxy again.
export class CallError extends Error {
  constructor(code, message, { field, definite } = {}) {
    super(message)
    this.code = code
    this.field = field
    this.inDoubt = definite === false // a write may have been applied
  }
}

// The clock of the cluster runs beside that of the reader, which may be wrong.
let ahead = 0

export const now = () => Date.now() + ahead

// Events come through the console's own route, which says what each one means in the journal.
const address = (method) => method.startsWith('journal/') || method === 'caller.json' ? method : `../api/v1/${method}`

const unreachable = () => {
  throw new CallError('Unreachable', 'This node is unreachable.', { definite: false })
}

async function bodyOf(response, method) {
  const text = await response.text().catch(unreachable)
  try {
    return text ? parse(text) : null
  } catch {
    throw new CallError('Internal', `Cannot parse the response to ${method}.`, { definite: false })
  }
}

// errorOf returns the API's error in a response. A proxy has no such body, and caller.json has plain text.
async function errorOf(response) {
  const text = await response.text().catch(unreachable)
  if (response.status === 403 && response.headers.get('Content-Type')?.startsWith('text/plain')) {
    return { code: 'PermissionDenied', message: text.trim(), definite: true }
  }
  try {
    return parse(text)
  } catch {
    return [502, 504].includes(response.status) ? unreachable() : null
  }
}

// checkSession throws if a proxy wants a sign-in, or if the node rejects the ID token that the proxy has added.
function checkSession(response, error) {
  const rejected = error?.code === 'Unauthenticated' && /ID token|^invalid token/.test(error.message)
  if (!rejected && response.type !== 'opaqueredirect' && (response.status !== 401 || error?.code)) return
  const ended = new CallError('SessionEnded', `Your session has ended.${rejected ? ` ${sentence(error.message)}` : ''}`)
  // oauth2-proxy sets this header while it takes the session for valid. A reload would then change nothing.
  if (response.headers.has('GAP-Auth')) ended.signIn = `/oauth2/start?rd=${encodeURIComponent(location.pathname + location.search)}`
  throw ended
}

// All pages but those of locks are about jobs, so their calls leave locks out.
const accepted = () => `large-values, view${/\/locks?$/.test(location.pathname) ? '' : ', without-locks'}`

// request returns a successful response with its body unread. options are those of fetch.
export async function request(method, options) {
  const headers = { 'Content-Type': 'application/json', 'Holdfast-Author': 'console', 'Holdfast-Accept': accepted() }
  const secret = token.get()
  if (secret) headers.Authorization = `Bearer ${secret}`
  // Following a redirect to an identity provider would fail just as an unreachable node does.
  const response = await fetch(address(method), { headers, redirect: secret ? 'follow' : 'manual', ...options }).catch(unreachable)
  if (response.ok) return response
  const error = await errorOf(response)
  if (!secret) checkSession(response, error)
  throw new CallError(error?.code ?? 'Internal', sentence(error?.message ?? `the node responded with status ${response.status}`), { definite: false, ...error })
}

export async function call(method, fields = {}) {
  const response = await request(method, { method: 'POST', body: stringify(fields), signal: AbortSignal.timeout(15_000) })
  const answer = await bodyOf(response, method)
  const { clock_ms: clock, leader_id: leader } = JSON.parse(response.headers.get('Holdfast-Answer') ?? '{}')
  if (clock) ahead = clock - Date.now()
  if (leader) staleUntil = 0
  return answer
}

// Without a leader a node still tells what it knew last. It is asked for that at once
// for a while, since looking for a leader takes time.
let staleUntil = 0

export const isStale = () => Date.now() < staleUntil

// read is call for what changes nothing.
export async function read(method, request = {}) {
  if (!isStale()) {
    try {
      return await call(method, request)
    } catch (error) {
      if (!['NoLeader', 'NotLeader'].includes(error.code)) throw error
      staleUntil = Date.now() + 10_000
    }
  }
  return call(method, { ...request, read_level: 'stale' })
}

const kept = new Map()

// readKept is read for the side of a page. It keeps an answer for some seconds, and longer
// if it took the cluster long.
export async function readKept(method, request) {
  const key = method + stringify(request)
  if (kept.get(key)?.until > Date.now()) return kept.get(key).answer
  const began = Date.now()
  const entry = {}
  kept.set(key, entry)
  entry.answer = await read(method, request)
  entry.until = Date.now() + Math.min(Math.max(2000, 50 * (Date.now() - began)), 10_000)
  return entry.answer
}

// forget drops the kept answers, after an action or for another page.
export const forget = () => kept.clear()

// optional turns an answer that this token does not get into undefined.
export const optional = (answer) => answer.catch((error) => {
  if (error.code !== 'PermissionDenied') throw error
})

// readAll returns every page of a list, or nothing if the token may not read it.
export async function readAll(method, member) {
  let records
  let token = ''
  do {
    const page = await optional(readKept(method, { page: { size: 1000, token } }))
    if (!page) return undefined
    records = [...records ?? [], ...page[member]]
    token = page.next_page_token
  } while (token)
  return records
}
