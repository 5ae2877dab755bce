// Decides when a transaction may take a connection, so that transactions never exhaust the pools in a circle.
// docs/reference/clients.md explains the rules, under "Pools".

import type { Database } from "./database";
import { waitUntil } from "./deadline";
import { shared } from "./shared";

/** A pool is calm when its transactions have asked for no other pool for this long. */
const CALM_MS = 1000;
/** How often a waiting transaction looks whether a pool has become calm. */
const POLL_MS = 100;

interface Request {
  ticket: Ticket;
  pool: Usage;
  proceed(): void;
}

/** The transactions that hold a connection of one pool, and the new ones that wait for it. */
class Usage {
  size = 0;
  calmFrom = 0;
  readonly holders = new Set<Ticket>();
  readonly queue = new Set<Request>();
  /** The other pools that its finished starters have used, if any. */
  leadsTo: WeakSet<Usage> | undefined;

  /** The transactions that have begun in this pool. */
  get starters(): Ticket[] {
    return [...this.holders].filter((holder) => holder.pools[0] === this);
  }

  get isCalm(): boolean {
    return performance.now() >= this.calmFrom && this.starters.length > 0;
  }
}

const { usages, busy, further } = shared("admission", {
  usages: new WeakMap<Database, Usage>(),
  /** The pools that have holders or a queue. */
  busy: new Set<Usage>(),
  /** The requests of transactions that already hold a connection. They come before new transactions. */
  further: new Set<Request>(),
});

function isAllowed({ ticket, pool }: Request): boolean {
  const holders = [ticket, ...pool.holders];
  if (holders.length > pool.size) return false;

  const others = [...busy].filter((other) => other !== pool && other.holders.size > 0);
  const full = others.filter((other) => other.holders.size >= other.size);
  const holdsAllFull = (holder: Ticket) => full.every((other) => other.holders.has(holder));
  if (holders.length === pool.size && !holders.some(holdsAllFull)) return false;
  if (ticket.pools.length > 0) return true;

  const rivals = others.filter((other) => other.starters.length > 0 && (other.leadsTo?.has(pool) ?? true));
  const lively = pool.isCalm ? [] : rivals.filter((other) => !other.isCalm);
  const counted = new Set([...holders, ...lively.flatMap((other) => other.starters)]);
  const keepsOneBack = rivals.some((other) => other.starters.some((holder) => !counted.has(holder)));
  return counted.size + Number(keepsOneBack) <= Math.max(pool.size, ...rivals.map((other) => other.size));
}

function grant(): void {
  for (const pool of busy) if (pool.holders.size + pool.queue.size === 0) busy.delete(pool);

  for (;;) {
    const pools = [...busy].sort((one, other) => one.starters.length - other.starters.length);
    const request = [...further, ...pools.flatMap(({ queue: [first] }) => first ?? [])].find(isAllowed);
    if (!request) return;

    const { ticket, pool } = request;
    if (ticket.pools.length + pool.starters.length === 0) pool.calmFrom = performance.now() + CALM_MS;
    ticket.pools.push(pool);
    pool.holders.add(ticket);
    busy.add(pool);
    withdraw(request);
  }
}

function withdraw(request: Request): void {
  further.delete(request);
  request.pool.queue.delete(request);
  request.proceed();
}

/** The pools from which one transaction may take a connection. */
export class Ticket {
  /** In the order of their first use. */
  readonly pools: Usage[] = [];
  #request: Request | undefined;

  /** Waits until the transaction may take a connection from this pool, or until the ticket is released. */
  async waitFor(database: Database, deadline: number): Promise<void> {
    const { size = 0, waitMs } = database.limits();
    if (size < 2 || size === Infinity) return;

    const pool = usages.get(database) ?? new Usage();
    usages.set(database, pool);
    busy.add(pool);
    pool.size = size;
    for (const held of this.pools.slice(0, 1)) held.calmFrom = performance.now() + CALM_MS;

    const granted = new Promise<void>((proceed) => {
      this.#request = { ticket: this, pool, proceed };
      (this.pools.length > 0 ? further : pool.queue).add(this.#request);
    });
    grant();
    if (pool.holders.has(this)) return;

    const polling = setInterval(grant, POLL_MS);
    const end = Math.min(deadline, performance.now() + (waitMs || Infinity));
    await waitUntil(end, "a connection from the pool", granted).finally(() => clearInterval(polling));
  }

  release(): void {
    if (this.#request) withdraw(this.#request);
    const [first, ...later] = this.pools;
    if (first) for (const pool of later) first.leadsTo = (first.leadsTo ?? new WeakSet()).add(pool);
    for (const pool of this.pools.splice(0)) pool.holders.delete(this);
    grant();
  }
}
