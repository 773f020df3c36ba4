// @ts-check

/** The server's response to a request that would fail again. */
class Rejection extends Error {}

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

/**
 * Calls the example's server.
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 */
export async function call(method, path, body) {
  const response = await fetch(path, { method, body: JSON.stringify(body) })
  if (!response.ok) throw new (response.status < 500 ? Rejection : Error)(await response.text())
  return response.json()
}

/**
 * Repeats a call for as long as the server or the cluster is unavailable.
 * @param {string} method
 * @param {string} path
 */
export async function callWithRetries(method, path) {
  for (;;) {
    try {
      return await call(method, path)
    } catch (error) {
      if (error instanceof Rejection) throw error
      await sleep(1000)
    }
  }
}
