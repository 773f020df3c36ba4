// Where the nodes are, and how to authenticate to them.
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import type { Logger } from "../runtime/logger.js";
import { runtime } from "../runtime/runtime.js";
import { duration } from "../runtime/time.js";
import { describe } from "../values/failure.js";

export interface ConnectionOptions {
  /** The URLs of the nodes' HTTP ports. The default is `HOLDFAST_HTTP`, or else those of `holdfast dev`. */
  nodes?: readonly string[];
  /** Paths of PEM files. The defaults are `HOLDFAST_TLS_CA`, `HOLDFAST_TLS_CERT` and `HOLDFAST_TLS_KEY`. */
  tls?: { ca?: string; cert?: string; key?: string };
  /** A bearer token, which requires TLS. The default is `HOLDFAST_TOKEN`. */
  token?: string;
  /** A file with the token, which takes precedence. The default is `HOLDFAST_TOKEN_FILE`. */
  tokenFile?: string;
  /** Nodes of any other cluster reject the calls. The default is `HOLDFAST_CLUSTER`, or else the first to respond. */
  cluster?: string;
  /** How long a call keeps trying while the cluster is unavailable. The default is 30 seconds. */
  retryForMs?: number;
  /** Where the defaults come from, instead of `process.env`. */
  env?: Record<string, string | undefined>;
}

/** Resolved options. They are plain data, so that a thread can get a copy. The first response sets `cluster`. */
export type Connection = Omit<ConnectionOptions, "env"> & {
  nodes: string[];
  retryForMs: number;
  proxyEnv?: http.ProxyEnv;
  /** It leads to `holdfast job check` instead of a cluster. */
  checking?: boolean;
};

/** Returns the URL of the `holdfast job check` that has started this process. No option overrides it. */
export function checkUrl(): string | undefined {
  return process.env.HOLDFAST_CHECK || undefined;
}

export function checkConnection(url: string): Connection {
  return { nodes: [url], retryForMs: 10_000, checking: true };
}

const devNodes = "http://127.0.0.1:8400,http://127.0.0.1:8401,http://127.0.0.1:8402";

export function resolveConnection(options: ConnectionOptions, logger: Logger): Connection {
  const check = checkUrl();
  if (check) return checkConnection(check);
  const env = (name: string) => (options.env ?? process.env)[`HOLDFAST_${name}`]?.trim() || undefined;
  const files = options.tls ?? { ca: env("TLS_CA"), cert: env("TLS_CERT"), key: env("TLS_KEY") };
  const tls = (files.ca ?? files.cert ?? files.key) === undefined ? options.tls : files;
  if (!tls?.cert !== !tls?.key) throw new TypeError("a client certificate needs both its cert and its key file");

  const explicit = (options.token ?? options.tokenFile) !== undefined;
  const { token, tokenFile } = explicit ? options : { token: env("TOKEN"), tokenFile: env("TOKEN_FILE") };

  if (!options.nodes && !env("HTTP")) {
    logger.warn("HOLDFAST_HTTP is not set: using the addresses of `holdfast dev`", { nodes: devNodes });
  }
  const nodes = (options.nodes ?? (env("HTTP") ?? devNodes).split(","))
    .map((node) => node.trim().replace(/\/+$/, ""))
    .filter(Boolean)
    .map((node) => (node.includes("://") ? node : `${tls ? "https" : "http"}://${node}`));
  if (nodes.length === 0) throw new TypeError("the list of nodes is empty");
  for (const node of nodes) {
    if (!/^https?:/.test(node) || !URL.canParse(node)) throw new TypeError(`node address "${node}" is not an HTTP URL`);
    if (node.startsWith("http:") && (tls ?? token ?? tokenFile) !== undefined) {
      throw new TypeError(`node address "${node}" must start with https://, because TLS or a token is configured`);
    }
  }
  const retryForMs = duration("retryForMs", options.retryForMs ?? 30_000);
  const cluster = options.cluster ?? env("CLUSTER");
  return { nodes, tls, token, tokenFile, cluster, retryForMs, proxyEnv: applicationProxy() };
}

/**
 * Returns the proxy settings of the application's own requests, which a thread does not inherit. Node.js has them
 * after `--use-env-proxy` or `http.setGlobalProxyFromEnv`, whereas Bun and Deno always follow the environment.
 */
function applicationProxy(): http.ProxyEnv {
  const settingsOf = (agent: http.Agent) =>
    (agent as Partial<https.Agent>).options?.proxyEnv ?? (runtime === "Node.js" ? {} : process.env);
  const plain = settingsOf(http.globalAgent);
  const secure = settingsOf(https.globalAgent);
  return {
    http_proxy: plain.http_proxy || plain.HTTP_PROXY,
    https_proxy: secure.https_proxy || secure.HTTPS_PROXY,
    no_proxy: plain.no_proxy || plain.NO_PROXY || secure.no_proxy || secure.NO_PROXY,
  };
}

/** Honors a byte order mark. Redirection in Windows PowerShell writes UTF-16 with one. */
export function readText(path: string): string {
  const bytes = readFileSync(path);
  const encoding = { fffe: "utf-16le", feff: "utf-16be" }[bytes.toString("hex", 0, 2)];
  return new TextDecoder(encoding).decode(bytes);
}

/** Returns a credential, which it first reloads if it is `maxAgeMs` old. */
export type Source<T> = (maxAgeMs?: number) => T;

export function tokenSource({ token, tokenFile }: Connection, logger: Logger): Source<string> | undefined {
  if (tokenFile !== undefined) return reloading("token file", () => checkToken(readText(tokenFile)), logger);
  if (token === undefined) return undefined;
  const checked = checkToken(token);
  return () => checked;
}

/** A node would report a malformed token only as expired or revoked. The error never quotes the secret. */
function checkToken(text: string): string {
  const token = text.trim();
  if (/^[!-~]{1,49152}$/.test(token) && !/^\$|["']/.test(token)) return token;
  throw new TypeError("the token is malformed: give only the secret that `holdfast token create` printed");
}

/** Loads a credential now, and by default again once a second, so that it can be rotated without a restart. */
export function reloading<T>(what: string, load: () => T, logger: Logger): Source<T> {
  let value = load();
  let loadedAt = performance.now();
  return (maxAgeMs = 1000) => {
    if (performance.now() - loadedAt < maxAgeMs) return value;
    loadedAt = performance.now();
    try {
      value = load();
    } catch (error) {
      logger.warn(`failed to reload ${what}; keeping the previous content`, { error: describe(error) });
    }
    return value;
  };
}
