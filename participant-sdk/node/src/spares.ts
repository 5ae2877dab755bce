// A transaction waits in the application's pools. It gets a spare connection only if that pool is full, and the open
// transactions use their pools in a circle. docs/reference/clients.md explains the rule, under "Pools".

import { setTimeout as sleep } from "node:timers/promises";
import type { Database, Lease } from "./database";
import { ignore } from "./errors";
import { shared } from "./shared";

/** A spare pool has no real limit. */
export const SPARE = { min: 0, max: 1_000_000 };
const SPARE_PAUSE_MS = 500;

const state = shared("sparePools", {
  /** For each open transaction with several pools, those pools in the order in which it has asked for them. */
  routes: new Map<object, Database[]>(),
  /** For each transaction that waits in a full pool, a function that makes it look for a circle again. */
  waiters: new Set<() => void>(),
  spares: new Map<Database, { pool: ReturnType<Database["newSpare"]>; users: number }>(),
});

/** Takes a connection for a transaction that has connections of the `held` pools. */
export async function acquireLater(transaction: object, held: Database[], wanted: Database): Promise<Lease> {
  state.routes.set(transaction, [...held, wanted]);
  const isInCircle = () => reaches(wanted, held);
  if (isInCircle()) for (const look of state.waiters) look();
  if (!wanted.isFull()) return wanted.acquire();

  const lease = isInCircle() ? undefined : await waitInPool(wanted, isInCircle);
  return lease ?? acquireSpare(wanted).catch(() => acquireEither(transaction, wanted));
}

/** If no spare can be opened, the server may have room only for the connections of the pool, or it may be restarting. */
async function acquireEither(transaction: object, database: Database): Promise<Lease> {
  const request = database.acquire();
  while (state.routes.has(transaction)) {
    const lease = await Promise.race([request, sleep(SPARE_PAUSE_MS)]);
    if (lease) return lease;

    const spare = await acquireSpare(database).catch(ignore);
    if (!spare) continue;
    request.then((late) => late.release(false)).catch(ignore);
    return spare;
  }
  return request;
}

export function forgetRoute(transaction: object): void {
  state.routes.delete(transaction);
}

function reaches(from: Database, goals: Database[]): boolean {
  const reached = new Set([from]);
  for (const pool of reached) {
    for (const route of state.routes.values()) {
      if (route.includes(pool)) for (const next of route.slice(route.indexOf(pool))) reached.add(next);
    }
  }
  return goals.some((goal) => reached.has(goal));
}

/** Takes a connection of the pool. Returns nothing if a circle closes meanwhile. */
async function waitInPool(database: Database, isInCircle: () => boolean): Promise<Lease | undefined> {
  const request = database.acquire();
  const circle = Promise.withResolvers<undefined>();
  const look = () => isInCircle() && circle.resolve(undefined);
  state.waiters.add(look);
  const lease = await Promise.race([request, circle.promise]).finally(() => state.waiters.delete(look));

  if (!lease) request.then((late) => late.release(false)).catch(ignore);
  return lease;
}

/** The spare pool is closed when its last connection comes back. */
async function acquireSpare(database: Database): Promise<Lease> {
  const spare = state.spares.getOrInsertComputed(database, () => ({ pool: database.newSpare(), users: 0 }));
  const leave = async () => {
    if (--spare.users > 0) return;
    state.spares.delete(database);
    await spare.pool.close();
  };

  spare.users++;
  try {
    const { client, release } = await spare.pool.acquire();
    return { client, release: (mustClose) => Promise.try(release, mustClose).finally(leave) };
  } catch (error) {
    await leave();
    throw error;
  }
}
