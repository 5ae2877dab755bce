// What the running code is part of. The scope follows promises and timers.

import { AsyncLocalStorage } from "node:async_hooks";
import type { Block } from "./block";
import { UsageError } from "./errors";

export type Work<T> = () => T | PromiseLike<T>;

interface Scope {
  block?: Block;
  /** Set while a framework begins or ends a transaction that a nested block replaces. Its statements are not sent. */
  isMuted?: boolean;
  /** Set in a framework's own transaction outside of a block. */
  isInLocalTransaction?: () => boolean;
}

export const scopes = new AsyncLocalStorage<Scope>();

export function currentBlock(): Block | undefined {
  return scopes.getStore()?.block;
}

/** A query of Knex or Drizzle starts only when it is awaited, so the `await` must be inside the scope. */
export function runIn<T>(scope: Scope, work: Work<T>): Promise<T> {
  return scopes.run(scope, async () => await work());
}

/** Runs work that is no part of the surrounding block, such as a background task. */
export function outside<T>(work: Work<T>): Promise<T> {
  return runIn({}, work);
}

/** Guards a connection that is no branch. */
export function refuseInBlock(): void {
  if (currentBlock()) {
    throw new UsageError("this connection or transaction would commit alone: open it inside the block");
  }
}
