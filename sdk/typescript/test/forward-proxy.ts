// A forward proxy, and an application that reaches its node through one. Every runtime's tests use them.
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import net, { type AddressInfo, type Socket } from "node:net";
import { join } from "node:path";
import { type Duplex, pipeline } from "node:stream";
import type { TestContext } from "node:test";
import tls from "node:tls";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { binary, temporaryDirectory } from "./helpers.js";

const run = promisify(execFile);

/** Listens on loopback until the test ends, and returns the port. */
export async function listen(t: TestContext, server: net.Server): Promise<number> {
  const sockets: Socket[] = [];
  server.on("connection", (socket) => sockets.push(socket.on("error", () => undefined)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return (server.address() as AddressInfo).port;
}

function splice(client: Duplex, port: number): void {
  pipeline(client, net.connect(port, "127.0.0.1"), client, () => undefined);
}

export interface Network {
  /** The variables that name the node, its CA and the proxy. */
  env: Record<string, string>;
  /** Counts what has reached the node through the proxy, and the connections that have bypassed the proxy. */
  counts: { proxied: number; direct: number };
}

/** Puts a proxy and an address of its own in front of a node. Only the connections that bypass the proxy get there. */
export async function behindProxy(t: TestContext, node: string, scheme: "http" | "https"): Promise<Network> {
  const counts = { proxied: 0, direct: 0 };
  const directory = await temporaryDirectory(t);
  const port = scheme === "https" ? await terminateTls(t, node, directory) : Number(new URL(node).port);
  const direct = net.createServer((socket) => {
    counts.direct++;
    splice(socket, port);
  });
  const proxy = http.createServer((request, response) => {
    counts.proxied++;
    const { pathname, search } = new URL(request.url ?? "");
    const { method, headers } = request;
    const forwarded = http.request(node + pathname + search, { method, headers, agent: false }, (reply) => {
      pipeline(reply, response.writeHead(reply.statusCode ?? 502, reply.headers), () => undefined);
    });
    request.pipe(forwarded.on("error", () => response.destroy()));
    response.on("close", () => forwarded.destroy());
  });
  proxy.on("connect", (_, socket) => {
    counts.proxied++;
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    splice(socket, port);
  });
  const env = {
    HOLDFAST_HTTP: `${scheme}://127.0.0.1:${await listen(t, direct)}`,
    [`${scheme.toUpperCase()}_PROXY`]: `http://127.0.0.1:${await listen(t, proxy)}`,
    ...(scheme === "https" && { HOLDFAST_TLS_CA: join(directory, "ca.pem") }),
  };
  return { env, counts };
}

async function terminateTls(t: TestContext, node: string, directory: string): Promise<number> {
  await run(binary, ["cert", "init", `--dir=${directory}`, "--nodes=n1=127.0.0.1"]);
  const keys = { cert: readFileSync(join(directory, "n1.pem")), key: readFileSync(join(directory, "n1-key.pem")) };
  return listen(
    t,
    tls.createServer(keys, (socket) => splice(socket, Number(new URL(node).port))),
  );
}

/** Runs forward-proxy-program.ts with a runtime's command, and resolves when its job and its lock have worked. */
export async function runApplication(t: TestContext, [command = "", ...flags]: string[], env: Network["env"]) {
  const program = fileURLToPath(new URL("forward-proxy-program.js", import.meta.url));
  const quiet = { DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };
  await run(command, [...flags, program], { env: { PATH: process.env.PATH, ...quiet, ...env }, signal: t.signal });
}
