// A worker for jobs of the kind "greeting", using only fetch.
//
// It survives the loss of any node, and if it crashes, another worker resumes its job.
// Start `holdfast dev`, run it, and submit a job as in docs/reference/writing-a-client.md.

import { uptime } from "node:os"

const dev = "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402"
if (!process.env.HOLDFAST_HTTP) console.warn(`HOLDFAST_HTTP is not set: using the addresses of \`holdfast dev\` (${dev})`)
const nodes = (process.env.HOLDFAST_HTTP || dev).split(",").map((node) => node.trim().replace(/\/+$/, "")).filter(Boolean)
const token = process.env.HOLDFAST_TOKEN
const ttl = 10_000 // milliseconds until another worker may claim a job whose lease is not renewed
const me = { owner_id: "typescript", incarnation_id: crypto.randomUUID() }

type Lease = { process_id: string; lease_token: string; fencing_token: number }
type Job = { id: string; input: { metadata: { name: string } } }

/** The cluster rejected a call, and retrying would not help. */
class Rejected extends Error {}

const sleep = (ms: number) => new Promise((done) => setTimeout(done, ms))

/** Calls the cluster, with retries. Every call below is safe to deliver twice. */
async function call<Result>(method: string, request: { wait_ms?: number; [field: string]: unknown }): Promise<Result> {
  const body = JSON.stringify(request)
  for (;;) {
    const node = nodes[0]
    try {
      const response = await fetch(`${node}/api/v1/${method}`, {
        method: "POST",
        headers: { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) },
        body,
        signal: AbortSignal.timeout(ttl / 5 + (request.wait_ms ?? 0)), // fail over well before the lease expires
      })
      const value = await response.json()
      if (response.ok) return value
      if (value.code && !["NotLeader", "NoLeader", "Overloaded", "OutcomeUnknown", "HistoryLost"].includes(value.code)) throw new Rejected(value.message)
    } catch (failed) {
      if (failed instanceof Rejected) throw failed
      // The node is unreachable, or a proxy returned an error page: try the next node.
    }
    if (node === nodes[0]) nodes.push(nodes.shift()!)
    await sleep(100)
  }
}

/** Milliseconds on the boot clock, which keeps running while the machine is suspended. */
const now = () => uptime() * 1000

/** Renews a lease while work runs. Each write sends fence(), so that it fails once the job has a new owner. */
async function underLease(lease: Lease, work: (fence: () => object) => Promise<void>) {
  let ends = 0
  const renew = async () => {
    const askedAt = now() // conservative: the cluster starts the TTL later
    await call("RenewProcessLease", { lease, ttl_ms: ttl })
    ends = askedAt + ttl
  }
  await renew() // the claim may have blocked for a long time
  const timer = setInterval(() => renew().catch(() => clearInterval(timer)), ttl / 3)
  try {
    await work(() => {
      if (now() >= ends) throw new Rejected("the lease expired")
      return { lease_token: lease.lease_token, fencing_token: lease.fencing_token }
    })
  } finally {
    clearInterval(timer)
  }
}

async function greet(job: Job, fence: () => object) {
  for (let step = 0; step < 3; step++) {
    // The replay key deduplicates the event across attempts.
    const event = { event_type: "step", payload: step, replay: { key: `step-${step}` } }
    await call("AppendEvent", { process_id: job.id, request: event, fence: fence() })
    await sleep(200)
  }
  const output = { type: "success", value: `Hello, ${job.input.metadata.name}` }
  await call("CompleteProcess", { process_id: job.id, output, fence: fence() })
}

for (;;) {
  const wanted = { owner: me, ttl_ms: ttl, limit: 1, kinds: ["greeting"], wait_ms: 5000 }
  const { claims } = await call<{ claims: { lease: Lease; record: Job }[] }>("ClaimNext", wanted)
  for (const { lease, record: job } of claims) {
    const completion = { process_id: job.id, lease_token: lease.lease_token }
    try {
      await underLease(lease, (fence) => greet(job, fence))
      await call("CompleteProcessLease", { completion })
      console.log("done", job.id)
    } catch (reason) {
      // One job must not crash the worker. Count a failed attempt, which is a no-op if the job has a new owner.
      const { name, message } = reason instanceof Error ? reason : new Error(String(reason))
      await call("ReleaseForRetry", { completion, failure: { code: name, message: message.slice(0, 1000).toWellFormed() } })
      console.log("failed", job.id, message)
      await sleep(1000) // a job without a backoff is ready again immediately
    }
  }
}
