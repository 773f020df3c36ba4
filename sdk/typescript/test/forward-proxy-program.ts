// Makes requests from each of the SDK's threads: as a caller, as a worker and for a lock.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import http from "node:http";
import { Holdfast } from "holdfast-sdk";

if (process.env.SET_GLOBAL_PROXY) http.setGlobalProxyFromEnv(JSON.parse(process.env.SET_GLOBAL_PROXY) as http.ProxyEnv);

const name = `test-${randomUUID()}`;
const app = new Holdfast();
const job = app.job(name, () => "done");
const shutdown = new AbortController();
const worker = app.work({ signal: shutdown.signal });
assert.equal(await app.withLock(`locks/${name}`, () => app.execute(job, null)), "done");
shutdown.abort();
await worker;
