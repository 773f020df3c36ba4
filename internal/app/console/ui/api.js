// The calls of the JSON API, which is all that this page asks.

import { sentence } from './words.js'

const tokenName = 'holdfast-token'

export const token = {
  get: () => sessionStorage.getItem(tokenName),
  set: (secret) => sessionStorage.setItem(tokenName, secret),
  clear: () => sessionStorage.removeItem(tokenName),
}

// CallError is a refusal of the API: see docs/reference/errors.md. Its code is Unreachable if
// there was no answer.
export class CallError extends Error {
  constructor(code, message) {
    super(message)
    this.code = code
  }
}

// The clock of the cluster runs beside that of the reader, which may be wrong.
let ahead = 0

export const now = () => Date.now() + ahead

// Numbers of 64 bits and free JSON keep all their digits where the browser can.
const exact = typeof JSON.rawJSON === 'function'

function parse(text) {
  return JSON.parse(text, (_, value, context) =>
    exact && typeof value === 'number' && String(value) !== context.source ? JSON.rawJSON(context.source) : value)
}

// losesDigits tells whether a value that was read here is not what was sent.
export const losesDigits = (value) => !exact && /\d{16}|\d\.0\b|\de/i.test(JSON.stringify(value))

// Events come through the console's own route, which adds what each one means in the journal.
const address = (method) => ['RecentEvents', 'EventsAfter'].includes(method) ? `journal/${method}` : `../api/v1/${method}`

export async function call(method, request = {}) {
  const headers = { 'Content-Type': 'application/json', 'Holdfast-Author': 'console' }
  if (token.get()) headers.Authorization = `Bearer ${token.get()}`
  let response, text
  try {
    response = await fetch(address(method), { method: 'POST', headers, body: JSON.stringify(request), signal: AbortSignal.timeout(15_000) })
    text = await response.text()
  } catch {
    throw new CallError('Unreachable', 'This node is unreachable.')
  }
  let answer
  try {
    answer = text ? parse(text) : null
  } catch {
    throw new CallError('Internal', `Cannot parse the response to ${method}.`)
  }
  if (!response.ok) throw new CallError(answer?.code ?? 'Internal', sentence(answer?.message ?? text))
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
      // During an upgrade the leader may lack a call that this node has. The node then answers itself.
      if (!['NoLeader', 'NotLeader', 'Unsupported'].includes(error.code)) throw error
      if (error.code !== 'Unsupported') staleUntil = Date.now() + 10_000
    }
  }
  return call(method, { ...request, read_level: 'stale' })
}

const kept = new Map()

// readKept is read for the side of a page. It keeps an answer for some seconds, and longer
// if it took the cluster long.
export async function readKept(method, request) {
  const key = method + JSON.stringify(request)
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

// optional turns an answer that this version or this token does not get into undefined.
export const optional = (answer) => answer.catch((error) => {
  if (!['Unsupported', 'PermissionDenied'].includes(error.code)) throw error
})
