// Runs a real PostgreSQL server for the tests of a file.
import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync, readdirSync, realpathSync } from "node:fs";
import { chown, mkdtemp, rm } from "node:fs/promises";
import { delimiter, dirname, join } from "node:path";
import { after, before, type TestContext } from "node:test";
import { promisify } from "node:util";
import pg from "pg";
import { binary, eventually } from "./helpers.js";

const run = promisify(execFile);
/** PostgreSQL does not run as root. */
const user = process.getuid?.() === 0 ? { uid: 65534, gid: 65534 } : undefined;

export interface Postgres {
  url: string;
  /** A pool for the test's own queries. */
  admin: pg.Pool;
}

function findPrograms(): string {
  const debian = "/usr/lib/postgresql";
  const versions = existsSync(debian) ? readdirSync(debian).map((version) => join(debian, version, "bin")) : [];
  const directories = [...(process.env.PATH ?? "").split(delimiter), ...versions.reverse()];
  const program = directories.map((directory) => join(directory, "postgres")).find((path) => existsSync(path));
  if (!program) throw new Error("these tests need PostgreSQL: put postgres in PATH");
  return dirname(realpathSync(program));
}

/** Starts a server with Holdfast's tables and those of `ddl`. The fields are set once the tests begin. */
export function sharedPostgres(ddl = "", ...settings: string[]): Postgres {
  const postgres = {} as Postgres;
  let stop: (() => Promise<unknown>) | undefined;
  let directory: string | undefined;
  before(async () => {
    const programs = findPrograms();
    // Another user may be unable to enter TMPDIR.
    directory = await mkdtemp("/tmp/holdfast-postgres-");
    if (user) await chown(directory, user.uid, user.gid);
    const options = { ...user, cwd: directory, env: {} };
    const init = ["--pgdata=data", "--username=test", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync"];
    await run(join(programs, "initdb"), init, options);
    // A port may be in use.
    for (let tries = 1; !stop; tries++) {
      const port = randomInt(20_000, 32_000);
      const args = ["-D", "data", "-h", "127.0.0.1", "-p", String(port), "-k", "", "-c", "fsync=off"];
      args.push(...settings.flatMap((setting) => ["-c", setting]));
      const child = spawn(join(programs, "postgres"), args, { ...options, stdio: ["ignore", "ignore", "pipe"] });
      const closed = once(child, "close");
      const kill = () => child.kill("SIGQUIT");
      process.once("exit", kill);
      let log = "";
      child.stderr.on("data", (chunk: Buffer) => (log = (log + chunk.toString()).slice(-4000)));
      const ready = () => log.includes("ready to accept connections");
      await eventually(() => ready() || child.exitCode !== null);
      if (!ready() && tries === 5) throw new Error(`cannot start PostgreSQL: ${log}`);
      if (!ready()) continue;
      postgres.url = `postgres://test@127.0.0.1:${port}/postgres?sslmode=disable`;
      stop = () => {
        kill();
        return closed;
      };
    }
    postgres.admin = new pg.Pool({ connectionString: postgres.url });
    // The server may stop before the last connection has closed.
    postgres.admin.on("error", () => undefined);
    const { stdout } = await run(binary, ["outbox", "schema", "postgres"]);
    await postgres.admin.query(stdout + ddl);
  });
  after(async () => {
    if (stop) await postgres.admin.end();
    await stop?.();
    if (directory) await rm(directory, { recursive: true });
  });
  return postgres;
}

/** Returns a pool of one connection, unless `config` says otherwise. It has no listener for errors. */
export function poolFor(t: TestContext, { url }: Postgres, config: pg.PoolConfig = {}): pg.Pool {
  const pool = new pg.Pool({ connectionString: url, max: 1, ...config });
  t.after(() => {
    pool.on("error", () => undefined);
    // This hook may run before the one that stops a worker which has a connection.
    void pool.end();
  });
  return pool;
}

/** Runs a function in a transaction, as an application or another driver would. */
export async function inTransaction<T>(pool: pg.Pool, body: (tx: pg.PoolClient) => Promise<T>): Promise<T> {
  const tx = await pool.connect();
  try {
    await tx.query("BEGIN");
    const result = await body(tx);
    await tx.query("COMMIT");
    return result;
  } catch (error) {
    await tx.query("ROLLBACK");
    throw error;
  } finally {
    tx.release();
  }
}
