// @ts-check

/** @typedef {{text: string, source: string, reset: boolean, gap: boolean, cursor: string}} Chunk */

/**
 * Follows an output stream until its job has finished. Whenever the connection ends, because the
 * token has expired or the node is down, it resumes with a new token at the next node.
 *
 * @param {object} options
 * @param {string} options.job
 * @param {string} options.stream
 * @param {() => Promise<{token: string, nodes: string[]}>} options.authorize Asks your server for a
 *   stream token and the nodes' URLs. If it throws, so does follow.
 * @param {(text: string) => void} options.onText Receives the whole text after each change.
 * @param {(failures: number) => void} [options.onRetry] Receives the number of consecutive
 *   connections that failed, which is 0 once one works.
 * @returns {Promise<string>} The job's final state.
 */
export async function follow({ job, stream, authorize, onText, onRetry }) {
  /** @type {Chunk[]} */
  let chunks = []
  let cursor = ''
  for (let turn = 0, failures = 0; ; turn++) {
    const { token, nodes } = await authorize()
    const query = new URLSearchParams({ job_id: job, stream, cursor, token })
    const events = new EventSource(`${nodes[turn % nodes.length]}/public/v1/FollowStream?${query}`)
    events.onopen = () => onRetry?.((failures = 0))
    events.onmessage = ({ data }) => {
      /** @type {Chunk} */
      const chunk = JSON.parse(data)
      if (chunk.gap) chunks = [] // earlier text was dropped
      if (chunk.reset) chunks = chunks.filter((c) => c.source !== chunk.source) // a step ran again
      chunks.push(chunk)
      cursor = chunk.cursor
      onText(chunks.map((c) => c.text).join(''))
    }
    /** @type {string | undefined} */
    const state = await new Promise((resolve) => {
      events.addEventListener('end', ({ data }) => resolve(JSON.parse(data).state))
      events.onerror = () => resolve(undefined)
      // A node that hangs causes no error, but its keepalives stop.
      let timer = setTimeout(resolve, 15_000)
      for (const type of ['message', 'keepalive']) {
        events.addEventListener(type, () => {
          clearTimeout(timer)
          timer = setTimeout(resolve, 15_000)
        })
      }
    })
    events.close() // or it would reconnect by itself, to the same node with the same token
    if (state) return state
    onRetry?.(++failures)
    await new Promise((resolve) => setTimeout(resolve, Math.min(100 * 2 ** failures, 5000)))
  }
}
