// Prisma collects the queries of one tick of the event loop, and sends them all from the async scope of the first. So
// the query of one request could run in the block of another, or in none.

import type { QueryConfig } from "pg";
import type { Block } from "./block";
import { overlay } from "./overlay";
import { currentBlock, runIn, scopes } from "./scope";

/** A test may replace the global function with a fake timer later. */
const { setImmediate } = globalThis;

interface Operation {
  args: unknown;
  query(args: unknown): PromiseLike<unknown>;
}

/** Wraps a Prisma client whose adapter has a pool from `wrapPool`. Each query of a block then gets a tick of its own. */
export function wrapPrisma<P extends { $extends: unknown }>(client: P): P {
  const $allOperations = async ({ args, query }: Operation) => {
    const block = currentBlock();
    if (!block) return query(args);
    return block.track(async () => {
      await new Promise((resolve) => setImmediate(resolve));
      return runIn({ block, hasOwnTick: true }, () => query(args));
    });
  };

  // An extended client lacks `$on`.
  const original = Object(client);
  return overlay(original.$extends({ query: { $allOperations } }), { $on: original.$on?.bind(client) });
}

/** Objects to a statement that has the fields of Prisma's adapter, if its client was not wrapped. */
export function checkForPrisma(block: Block, statement: QueryConfig): void {
  const isOfPrisma = statement.values?.length && Object.keys(statement).join().endsWith("text,values,rowMode,types");
  if (!isOfPrisma || scopes.getStore()?.hasOwnTick) return;

  const refusal = block.transaction.objectTo("Prisma can move a query into another request's block: use wrapPrisma()");
  if (refusal) throw refusal;
}
