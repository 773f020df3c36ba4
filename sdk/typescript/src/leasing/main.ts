// The entry point of a worker's thread. It runs until the worker terminates it.
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { sharedController } from "../runtime/aborts.js";
import { trustCertificates } from "../transport/certificates.js";
import type { ThreadConfig, ToThread } from "../transport/channel.js";
import { halves, isOverProxyLimit } from "../transport/proxies.js";
import { requestTimeoutMs } from "../transport/transport.js";
import { Encoded, fitting } from "../values/json.js";
import { Journals } from "./journals.js";
import { Leases } from "./leases.js";
import { Link } from "./link.js";
import { Poller } from "./poller.js";
import { reclaimJobs } from "./reclaim.js";
import { Requests } from "./requests.js";

const maxSchedulesPerRequest = 256;
const scheduleIntervalMs = 10_000;
const scheduleRetryMs = 1000;

trustCertificates((workerData as ThreadConfig).certificates);

const link = new Link();
const leases = new Leases(link);
const requests = {
  AdvanceJobs: new Requests(link, leases, "AdvanceJobs"),
  FinishJobs: new Requests(link, leases, "FinishJobs"),
};
const journals = new Journals(link);
const drain = sharedController();
const poller = new Poller(link, leases, requests.FinishJobs, journals, drain.signal);

parentPort?.on("message", (messages: ToThread[]) => {
  for (const message of messages) {
    if (message.type === "request") {
      const { key, method, body } = message;
      const finished = method === "FinishJobs" ? leases.get(key) : undefined;
      if (finished) journals.forget(finished.lease.job_id); // only a suspended job is likely to be back soon
      void requests[method].request(key, body).then((reply) => link.post({ type: "reply", key, reply }));
    } else if (message.type === "yielded") {
      requests.AdvanceJobs.withdraw(message.key);
    } else if (message.type === "ran") {
      poller.noteRun(message.ms);
    } else if (message.type === "free") {
      poller.free(message.key);
    } else if (message.type === "ended") {
      journals.noteEnd(message.key, message.jobId, message.bytes);
    } else if (message.type === "hung") {
      poller.setHung(message.count);
    } else if (message.type === "lent") {
      poller.setLent(message.lending);
    } else if (message.type === "trust") {
      trustCertificates(message.certificates);
    } else if (message.type === "drain") {
      drain.abort();
    } else {
      link.hurried = true;
    }
  }
});

void poller.run().then(() => link.post({ type: "drained" }));
void reclaimJobs(link, drain.signal);

const schedules = link.config.schedules.map((text) => new Encoded(text));
while (schedules.length > 0) void declare(schedules.splice(0, fitting(schedules, maxSchedulesPerRequest)));

/** Keeps schedules active, which lapse a minute after they were last declared. */
async function declare(schedules: Encoded[]): Promise<void> {
  const request = { worker_id: link.config.worker.id, schedules };
  let known: string[] = [];
  while (!drain.signal.aborted) {
    try {
      const { warnings } = await link.send<{ warnings: string[] }>("ScheduleJobs", request, requestTimeoutMs);
      for (const warning of warnings) if (!known.includes(warning)) link.warn("schedule needs attention", { warning });
      known = warnings;
      await sleep(scheduleIntervalMs);
    } catch (error) {
      if (isOverProxyLimit(error) && schedules.length > 1) {
        await Promise.all(halves(schedules).map(declare));
        return;
      }
      link.failed("ScheduleJobs", error);
      await sleep(scheduleRetryMs);
    }
  }
}
