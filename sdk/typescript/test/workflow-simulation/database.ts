// A simulated PostgreSQL for the SDK's own statements. Its commits can be slow, lost or unconfirmed. Spec 14.4.
import { EventEmitter } from "node:events";
import type { Database, Query } from "holdfast-sdk";
import type { SimulatedHost } from "./worker.js";

export class SimulatedDatabase {
  /** The committed rows, by the keys of their steps. */
  readonly rows = new Map<string, { path: string; result: string }>();
  transactions = 0;
  readonly #locks = new Map<string, Promise<unknown>>();

  /** Resolves when the caller has the lock of a row, which it holds until `released` resolves. */
  async lock(key: string, released: Promise<void>): Promise<void> {
    const previous = this.#locks.get(key);
    this.#locks.set(key, Promise.all([previous, released]));
    await previous;
  }
}

/** A client of pg with one transaction. */
class Connection extends EventEmitter {
  readonly #host: SimulatedHost;
  readonly #xid: string;
  readonly #row = { path: "", result: "" };
  #key = "";
  #committing = false;
  #closed = false;
  #unlock: (() => void) | undefined;
  #failQuery: ((error: Error) => void) | undefined;

  constructor(host: SimulatedHost) {
    super();
    this.#host = host;
    this.#xid = String(++host.trial.database.transactions);
  }

  readonly query = (text: string, values: unknown[] = []) =>
    new Promise<{ command: string; rows: object[] }>((resolve, reject) => {
      if (this.#closed) throw new Error("the connection is closed");
      this.#failQuery = reject;
      this.#execute(text, values as string[]).then((rows) => resolve({ command: text, rows }), reject);
    });

  /** A commit that has been sent takes its course, whatever happens to the worker. */
  release(): void {
    this.#closed = true;
    this.#failQuery?.(new Error("the connection is closed"));
    if (!this.#committing) this.#unlock?.();
  }

  async #execute(text: string, [first = "", , third = ""]: string[]): Promise<object[]> {
    if (text.includes("holdfast_begin_step")) return [await this.#beginStep(first, third)];
    if (text.includes("synchronous_standby_names")) return [];
    if (text.includes("SET result")) this.#row.result = first;
    if (text === "COMMIT") await this.#commit();
    return [{ xid: this.#xid }];
  }

  async #beginStep(key: string, path: string): Promise<object> {
    const { database, clock } = this.#host.trial;
    this.#key = key;
    this.#row.path = path;
    await database.lock(key, new Promise((resolve) => (this.#unlock = resolve)));
    await clock.sleep(1);
    const row = database.rows.get(key);
    return { existed: String(row !== undefined), result: row?.result, xid: this.#xid };
  }

  async #commit(): Promise<void> {
    const host = this.#host;
    const { database, clock, random } = host.trial;
    this.#committing = true;
    await host.reach("before commit");
    const isLost = host.crashed || random.chance(0.1);
    await host.reach("during commit");
    await clock.sleep(random.choice([1, 1, 150, 2000]));
    if (!isLost) database.rows.set(this.#key, this.#row);
    this.#unlock?.();
    await host.reach("after commit");
    if (isLost || random.chance(0.1)) throw new Error("the commit is not confirmed");
  }
}

/** Returns a pool, or a function like that of another driver, whose connection the SDK cannot close. */
export function driverFor(host: SimulatedHost): Database<unknown> {
  const pool = { totalCount: 0, connect: () => Promise.resolve(new Connection(host)) };
  if (host.trial.random.chance(0.5)) return pool;
  return async (body: (tx: unknown, query: Query) => Promise<void>) => {
    const connection = new Connection(host);
    try {
      await body(connection, connection.query);
      await connection.query("COMMIT");
    } finally {
      connection.release();
    }
  };
}
