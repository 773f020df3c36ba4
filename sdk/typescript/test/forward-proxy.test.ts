import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import type { Duplex } from "node:stream";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { behindProxy, listen, type Network, runApplication } from "./forward-proxy.js";
import { sharedNode } from "./helpers.js";

const node = sharedNode();
const withFlag = [process.execPath, "--use-env-proxy"];

type Setup = (env: Network["env"]) => [command: string[], env: Network["env"]];

const proxied: [string, "http" | "https", Setup][] = [
  ["--use-env-proxy", "http", (env) => [withFlag, env]],
  ["--use-env-proxy and TLS files", "https", (env) => [withFlag, env]],
  [
    "NODE_USE_ENV_PROXY and the default CA certificates",
    "https",
    ({ HOLDFAST_TLS_CA = "", ...env }) => [
      [process.execPath],
      { ...env, NODE_USE_ENV_PROXY: "1", NODE_EXTRA_CA_CERTS: HOLDFAST_TLS_CA },
    ],
  ],
  [
    "setGlobalProxyFromEnv",
    "https",
    ({ HTTPS_PROXY, ...env }) => [[process.execPath], { ...env, SET_GLOBAL_PROXY: JSON.stringify({ HTTPS_PROXY }) }],
  ],
];

for (const [name, scheme, setup] of proxied) {
  test(`callers, workers and locks use the proxy with ${name}`, async (t) => {
    const { env, counts } = await behindProxy(t, node(), scheme);
    await runApplication(t, ...setup(env));
    assert.equal(counts.direct, 0);
  });
}

const direct: Record<string, Setup> = {
  "unless the application asks for one": (env) => [[process.execPath], env],
  "for the hosts in NO_PROXY": (env) => [withFlag, { ...env, NO_PROXY: "127.0.0.1" }],
};

for (const [name, setup] of Object.entries(direct)) {
  test(`callers, workers and locks use no proxy ${name}`, async (t) => {
    const { env, counts } = await behindProxy(t, node(), "http");
    await runApplication(t, ...setup(env));
    assert.equal(counts.proxied, 0);
  });
}

for (const stall of ["its response", "the TLS handshake"]) {
  test(`an abort ends a call, and closes its tunnel, while a proxy stalls before ${stall}`, async (t) => {
    const proxy = http.createServer();
    const url = `127.0.0.1:${await listen(t, proxy)}`;
    t.after(http.setGlobalProxyFromEnv({ HTTPS_PROXY: `http://${url}` }));
    const caller = new AbortController();
    const call = new Holdfast({ nodes: [`https://${url}`], env: {} }).get("any", { signal: caller.signal });
    const [, tunnel] = (await once(proxy, "connect")) as [unknown, Duplex];
    if (stall === "the TLS handshake") {
      tunnel.write("HTTP/1.1 200 OK\r\n\r\n");
      await once(tunnel, "data");
    }
    const closed = once(tunnel.resume(), "end");
    caller.abort();
    await assert.rejects(call, { name: "AbortError" });
    await closed;
  });
}
