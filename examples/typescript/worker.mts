// A worker for jobs of the kind "greeting", with nothing but fetch.
//
// It outlives the death of any node, and when it dies itself, the next worker goes on
// with its job. Run it beside `holdfast dev`, and submit a job as in docs/reference/writing-a-client.md.

import { uptime } from "node:os"

const dev = "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402"
if (!process.env.HOLDFAST_HTTP) console.warn(`HOLDFAST_HTTP is not set: using the addresses of \`holdfast dev\` (${dev})`)
const nodes = (process.env.HOLDFAST_HTTP || dev).split(",").map((node) => node.trim().replace(/\/+$/, "")).filter(Boolean)
const token = process.env.HOLDFAST_TOKEN
const ttl = 10_000 // milliseconds until others may take the job of a worker that is silent
const me = { owner_id: "typescript", incarnation_id: crypto.randomUUID() }

type Lease = { process_id: string; lease_token: string; fencing_token: number }
type Job = { id: string; input: { metadata: { name: string } } }

/** The cluster refused a call, and would refuse it again. */
class Refused extends Error {}

const sleep = (ms: number) => new Promise((done) => setTimeout(done, ms))

/** Makes a call. It may arrive twice, and all calls below can bear that. */
async function call<Answer>(method: string, request: { wait_ms?: number; [member: string]: unknown }): Promise<Answer> {
  const body = JSON.stringify(request)
  for (;;) {
    const node = nodes[0]
    try {
      const answer = await fetch(`${node}/api/v1/${method}`, {
        method: "POST",
        headers: { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) },
        body,
        signal: AbortSignal.timeout(ttl / 5 + (request.wait_ms ?? 0)), // a silent node must not cost the lease
      })
      const value = await answer.json()
      if (answer.ok) return value
      if (value.code && !["NotLeader", "NoLeader", "Overloaded", "OutcomeUnknown", "HistoryLost"].includes(value.code)) throw new Refused(value.message)
    } catch (failed) {
      if (failed instanceof Refused) throw failed
      // This node is gone, or a proxy answered with a page of its own: another node answers.
    }
    if (node === nodes[0]) nodes.push(nodes.shift()!)
    await sleep(100)
  }
}

/** Milliseconds on the boot clock, which goes on while the machine is suspended. */
const now = () => uptime() * 1000

/** Keeps a lease while the work runs. The work gets what each write brings along, so that it fails once the job is another's. */
async function underLease(lease: Lease, work: (fence: () => object) => Promise<void>) {
  let ends = 0
  const renew = async () => {
    const askedAt = now() // the cluster counts from later on
    await call("RenewProcessLease", { lease, ttl_ms: ttl })
    ends = askedAt + ttl
  }
  await renew() // the claim may have waited long for its answer
  const timer = setInterval(() => renew().catch(() => clearInterval(timer)), ttl / 3)
  try {
    await work(() => {
      if (now() >= ends) throw new Refused("the lease ran out")
      return { lease_token: lease.lease_token, fencing_token: lease.fencing_token }
    })
  } finally {
    clearInterval(timer)
  }
}

async function greet(job: Job, fence: () => object) {
  for (let step = 0; step < 3; step++) {
    // The replay key makes it one event, however many attempts the job takes.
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
      // One job must not end the worker. The attempt counts as failed. If the job is another's by now, this changes nothing.
      const { name, message } = reason instanceof Error ? reason : new Error(String(reason))
      await call("ReleaseForRetry", { completion, failure: { code: name, message: message.slice(0, 1000).toWellFormed() } })
      console.log("failed", job.id, message)
      await sleep(1000) // a job without a backoff is ready again at once
    }
  }
}
