// A transaction waits in the application's pools. But once the process has used pools in a circle, a transaction's
// later connections come from spare pools. docs/reference/clients.md explains the rule, under "Pools".

import type { Database, Lease } from "./database";
import { ignore } from "./errors";
import { shared } from "./shared";

/** A spare pool has no real limit, and closes idle connections. */
export const SPARE = { min: 0, max: 1_000_000, idleTimeoutMillis: 10_000 };

const state = shared("spares", {
  hasCircle: false,
  /** For each pool, those that transactions have asked for while they held a connection of it. */
  leadsTo: new WeakMap<Database, Set<Database>>(),
  /** For each transaction that waits in a pool for a later connection, a function that ends that wait. */
  waiters: new Set<() => void>(),
});

/** Takes a connection for a transaction that has connections of the `held` pools. */
export async function acquireLater(held: Database[], wanted: Database): Promise<Lease> {
  for (const pool of held) state.leadsTo.set(pool, (state.leadsTo.get(pool) ?? new Set<Database>()).add(wanted));
  if (!state.hasCircle) {
    const reached = new Set([wanted]);
    for (const pool of reached) for (const next of state.leadsTo.get(pool) ?? []) reached.add(next);
    state.hasCircle = held.some((pool) => reached.has(pool));
  }
  if (state.hasCircle) for (const wake of state.waiters) wake();

  const lease = state.hasCircle ? undefined : await waitInPool(wanted);
  // If no spare can be opened, the server may have room only for the connections of the pool.
  return lease ?? (await wanted.acquireSpare?.().catch(ignore)) ?? wanted.acquire();
}

/** Takes a connection of the pool. Returns nothing if a circle closes meanwhile. */
async function waitInPool(database: Database): Promise<Lease | undefined> {
  const request = database.acquire();
  let wake = ignore;
  const lease = await new Promise<Lease | undefined>((resolve, reject) => {
    wake = () => resolve(undefined);
    state.waiters.add(wake);
    request.then(resolve, reject);
  }).finally(() => state.waiters.delete(wake));

  if (!lease) request.then((late) => late.release(false)).catch(ignore);
  return lease;
}
