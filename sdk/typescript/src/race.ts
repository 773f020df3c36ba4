import type { Ticket } from "./order.js";

/**
 * The outcomes of the waits that a function has begun at one go, as in Promise.race. A future whose outcome is
 * known would always win, because the others need a response of the node, so it lets those go first that were
 * ready before it. Spec 9.10.
 */
export class Race {
  /** Those that have not been delivered, with the earliest last. */
  readonly #entrants: { ticket: Ticket; readyMs: number }[] = [];
  /** When the latest known outcome that has been delivered was ready. */
  #knownMs = 0;

  enter(ticket: Ticket, readyMs: number): void {
    const { order, path, ended, live } = ticket;
    // A wait that the trace does not place may have lost under an older worker, and that has to stand.
    if ((!ended && !live) || order.eventsOf(path).waived) return;
    const index = this.#entrants.findLastIndex((other) => other.readyMs > readyMs);
    this.#entrants.splice(index + 1, 0, { ticket, readyMs });
  }

  yields(ticket: Ticket, readyMs: number): boolean {
    return ticket.known && readyMs > (this.#entrants.at(-1)?.readyMs ?? Infinity);
  }

  /** Takes note of a delivery. If a later outcome has gone first after all, every replay has to repeat that. */
  leave(ticket: Ticket, readyMs: number, now: number): void {
    const index = this.#entrants.findLastIndex((entrant) => entrant.ticket === ticket);
    if (index >= 0) this.#entrants.splice(index, 1);
    if (readyMs < this.#knownMs) ticket.order.happen("waived", ticket.path, now);
    else if (ticket.known) this.#knownMs = readyMs;
  }
}
