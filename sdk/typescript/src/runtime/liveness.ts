// Proves that the holder of a lease is dead. It is a port of the Go package client/liveness, whose documentation has
// the rules. Every language must compute the same identity, so the tests share that package's vectors.
import { createHash } from "node:crypto";
import { readFileSync, readlinkSync } from "node:fs";
import { join } from "node:path";

/** Where a process runs. Only the kind `local_process` has the other fields. */
export interface Liveness {
  kind: string;
  host_id?: string;
  boot_id?: string;
  pid?: number;
  process_start?: string;
}

/** The machine as a process sees it. Tests use a prepared directory as the root. */
export interface Machine {
  root: string;
  /** The value of HOLDFAST_MACHINE. */
  name: string;
  pid: number;
  isGone: (pid: number) => boolean;
}

const maxPid = 2 ** 31 - 1;
/** The start time is field 22 of a stat line, and the name is field 2. */
const startAfterName = 22 - 2;

function thisMachine(): Machine {
  return { root: "/", name: process.env.HOLDFAST_MACHINE ?? "", pid: process.pid, isGone };
}

/** Returns undefined if the system cannot identify processes. */
export function ownLiveness(machine = thisMachine()): Liveness | undefined {
  try {
    return { ...placeOf(machine), pid: machine.pid, process_start: startOf(machine, machine.pid) };
  } catch {
    return undefined;
  }
}

export function onSameHost(a: Liveness | undefined, b: Liveness | undefined): boolean {
  if (a?.kind !== "local_process" || b?.kind !== "local_process") return false;
  return a.host_id === b.host_id && a.boot_id === b.boot_id;
}

/** When in doubt, the holder is not dead. Nor is a zombie, until its parent has reaped it. */
export function isDead(holder: Liveness | undefined, claimant: Liveness | undefined, machine = thisMachine()): boolean {
  const { pid = 0, process_start } = holder ?? {};
  if (!onSameHost(holder, claimant) || !process_start || pid < 1 || pid > maxPid) return false;
  try {
    if (!onSameHost(holder, placeOf(machine))) return false;
  } catch {
    return false;
  }
  try {
    return startOf(machine, pid) !== process_start;
  } catch (error) {
    return hasCode(error, "ENOENT") && machine.isGone(pid);
  }
}

/** Returns the part of a liveness that all processes of the host share. */
function placeOf(machine: Machine): Liveness {
  // NSpid has our PID in each namespace from that of /proc down to our own. In an outer one, it is another process's.
  const pids = /(?:^|\n)NSpid:([^\n]*)/.exec(read(machine, "proc/self/status"))?.[1] ?? "";
  if (trim(pids) !== String(machine.pid)) throw new Error("/proc belongs to another PID namespace");
  const boot_id = read(machine, "proc/sys/kernel/random/boot_id");
  if (!boot_id) throw new Error("the boot ID is empty");
  const parts = [digestOf(machine), readlinkSync(join(machine.root, "proc/self/ns/pid"))];
  try {
    parts.push(readlinkSync(join(machine.root, "proc/self/ns/time")));
  } catch (error) {
    // Kernels before 5.6 have no time namespaces.
    if (!hasCode(error, "ENOENT")) throw error;
  }
  return { kind: "local_process", host_id: parts.join("/"), boot_id };
}

/** The machine ID itself must not leave the host. */
function digestOf(machine: Machine): string {
  for (const path of ["etc/machine-id", "proc/sys/kernel/hostname"]) {
    try {
      const text = read(machine, path);
      const hash = createHash("sha256").update(`holdfast host\0${path}\0${text}${machine.name}`);
      if (text) return hash.digest("hex").slice(0, 32);
    } catch {
      // The next file replaces it.
    }
  }
  throw new Error("the host has neither a machine ID nor a hostname");
}

function startOf(machine: Machine, pid: number): string {
  // qemu-user fakes the start time in a process's own proc/PID/stat, but not in that of its main thread.
  const stat = read(machine, `proc/${pid}/task/${pid}/stat`);
  // The name is in parentheses, and can contain anything.
  const end = stat.lastIndexOf(") ");
  const start = stat.slice(end + 2).match(/\P{White_Space}+/gu)?.[startAfterName - 1];
  if (end < 0 || start === undefined) throw new Error(`the stat line of process ${pid} is malformed`);
  return start;
}

/** Asks the kernel, because /proc may hide the processes of other users. */
function isGone(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return false;
  } catch (error) {
    return hasCode(error, "ESRCH");
  }
}

function read({ root }: Machine, path: string): string {
  return trim(readFileSync(join(root, path), "utf8"));
}

/** The white space of String.trim differs from Go's. */
function trim(text: string): string {
  return text.replace(/^\p{White_Space}+|\p{White_Space}+$/gu, "");
}

function hasCode(error: unknown, code: string): boolean {
  return (error as NodeJS.ErrnoException).code === code;
}
