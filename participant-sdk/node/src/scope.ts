// The async scope, which tells the running code which block (call of transaction() or join()) it belongs to. The scope
// follows promises and timers.

import { AsyncLocalStorage } from "node:async_hooks";
import type { Block } from "./block";
import { UsageError } from "./errors";
import { shared } from "./shared";

export type Work<T> = () => T | PromiseLike<T>;

interface Scope {
  block?: Block;
  /**
   * Set while Drizzle begins or ends a savepoint that we run as a nested block. Its own statements for that are then
   * not sent.
   */
  isMuted?: boolean;
  /** Set inside a transaction that Drizzle has begun outside of any block. Returns whether it is still open. */
  isInLocalTransaction?: () => boolean;
}

export const scopes = shared("scopes", new AsyncLocalStorage<Scope>());

export function currentBlock(): Block | undefined {
  return scopes.getStore()?.block;
}

/** Runs the work in a scope, and also awaits it there, because a Knex or Drizzle query starts only when awaited. */
export function runIn<T>(scope: Scope, work: Work<T>): Promise<T> {
  return scopes.run(scope, async () => await work());
}

/** Runs work that is no part of the surrounding block, such as a background task. */
export function outside<T>(work: Work<T>): Promise<T> {
  return runIn({}, work);
}

/** Throws if called inside a block. Connections that do not belong to the transaction call this before a query. */
export function refuseInBlock(): void {
  if (currentBlock()) {
    throw new UsageError("this connection or transaction would commit alone: open it inside the block");
  }
}
