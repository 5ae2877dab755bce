// Prisma collects the queries of one tick of the event loop, and sends them all from the async scope of the first. So
// the query of one request could run in the block of another, or in none.

import { overlay } from "./overlay";
import { currentBlock, runIn } from "./scope";
import { prisma } from "./strays";

/** A test may replace the global function with a fake timer later. */
const { setImmediate } = globalThis;

interface Operation {
  args: unknown;
  query(args: unknown): PromiseLike<unknown>;
}

/** Wraps a Prisma client whose adapter has a pool from `wrapPool`. Each query of a block then gets a tick of its own. */
export function wrapPrisma<P extends { $extends: unknown }>(client: P): P {
  prisma.isWrapped = true;
  const $allOperations = async ({ args, query }: Operation) => {
    const block = currentBlock();
    if (!block) return query(args);
    return block.track(async () => {
      await new Promise((resolve) => setImmediate(resolve));
      return runIn({ block }, () => query(args));
    });
  };

  // An extended client lacks `$on`.
  const original = Object(client);
  return overlay(original.$extends({ query: { $allOperations } }), { $on: original.$on?.bind(client) });
}
