import type { Ticket } from "./order.js";

/** When the outcome of a wait was ready. */
interface Readiness {
  ready_ms?: number;
  ready_sequence?: number;
}

/** Within a millisecond, signals and answers come first, in the order of their arrival. */
function isEarlier(one: Readiness, other: Readiness): boolean {
  if (one.ready_ms !== other.ready_ms) return (one.ready_ms ?? Infinity) < (other.ready_ms ?? Infinity);
  return (one.ready_sequence ?? Infinity) < (other.ready_sequence ?? Infinity);
}

/**
 * The outcomes of the waits that a function has begun at one go, as in Promise.race. A future whose outcome is
 * known would always win, because the others need a response of the node, so it lets those go first that were
 * ready before it. Spec 9.10.
 */
export class Race {
  /** Those that have not been delivered, with the earliest last. */
  readonly #entrants: { ticket: Ticket; ready: Readiness }[] = [];
  /** When the latest known outcome that has been delivered was ready. */
  #known: Readiness | undefined;

  enter(ticket: Ticket, ready: Readiness): void {
    const { order, path, ended, live } = ticket;
    // A wait that the trace does not place may have lost in a run that stored no trace, and that has to stand.
    if ((!ended && !live) || order.eventsOf(path).waived) return;
    const index = this.#entrants.findLastIndex((other) => isEarlier(ready, other.ready));
    this.#entrants.splice(index + 1, 0, { ticket, ready });
  }

  yields(ticket: Ticket, ready: Readiness): boolean {
    const earliest = this.#entrants.at(-1);
    return ticket.known && earliest !== undefined && isEarlier(earliest.ready, ready);
  }

  /** Takes note of a delivery. If a later outcome has gone first after all, every replay has to repeat that. */
  leave(ticket: Ticket, ready: Readiness, now: number): void {
    const index = this.#entrants.findLastIndex((entrant) => entrant.ticket === ticket);
    if (index >= 0) this.#entrants.splice(index, 1);
    if (this.#known && isEarlier(ready, this.#known)) ticket.order.happen("waived", ticket.path, now);
    else if (ticket.known) this.#known = ready;
  }
}
