// The certificates that a client presents and trusts.
// `tls.setDefaultCACertificates` affects only the thread that calls it, so a worker passes the list to its own.
import tls, { type SecureContext } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import type { Logger } from "../runtime/logger.js";
import { type Connection, readText, reloading, type Source } from "./connection.js";

const checkIntervalMs = 1000;

/** Node pools connections by their context, so the context is replaced only when its certificates have changed. */
export function tlsSource(connection: Connection, logger: Logger): Source<SecureContext> | undefined {
  const paths = connection.tls;
  if (!paths) return undefined;
  let loaded: { inputs: unknown; context: SecureContext } | undefined;
  const load = () => {
    const files = { ca: readPem(paths.ca), cert: readPem(paths.cert), key: readPem(paths.key) };
    const inputs = [files, defaultCertificates(connection)];
    if (!loaded || !isDeepStrictEqual(inputs, loaded.inputs)) {
      loaded = { inputs, context: tls.createSecureContext(files) };
    }
    return loaded.context;
  };
  return reloading("TLS files", load, logger);
}

/** Node would accept any text as a CA, and take an empty one for the default certificates. */
function readPem(path: string | undefined): string | undefined {
  if (path === undefined) return undefined;
  const text = readText(path);
  if (text.includes("-----BEGIN ")) return text;
  throw new TypeError(`${path} has no PEM block: save the certificate or key as PEM, in UTF-8`);
}

/** Returns the CA certificates that this thread trusts by default, if they matter. */
export function defaultCertificates(connection: Connection): string[] | undefined {
  const used = connection.tls?.ca === undefined && connection.nodes.some((node) => node.startsWith("https:"));
  return used ? tls.getCACertificates() : undefined;
}

/** Reports each change of the list, until the returned function is called. Node has no event for that. */
export function watchCertificates(connection: Connection, changed: (certificates: string[]) => void): () => void {
  let known = defaultCertificates(connection);
  const check = () => {
    // Node returns the same array until the list is set.
    const current = defaultCertificates(connection);
    if (current && current !== known) changed(current);
    known = current;
  };
  const timer = known && setInterval(check, checkIntervalMs).unref();
  return () => clearInterval(timer);
}

export function trustCertificates(certificates: string[] | undefined): void {
  // The initial list omits what OpenSSL's own store has, so to set it again would trust less.
  if (certificates && certificates.join() !== tls.getCACertificates().join()) {
    tls.setDefaultCACertificates(certificates);
  }
}
