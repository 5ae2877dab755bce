import { setTimeout as sleep } from "node:timers/promises";
import { Block } from "./block";
import { isConflict, UsageError } from "./errors";
import { type IdempotencyKey, runOnce } from "./idempotency";
import { watchLibraries } from "./libraries";
import { currentBlock, type Work } from "./scope";
import { activeTraceparent } from "./trace";
import { Transaction, type TransactionOptions } from "./transaction";

export interface BlockOptions extends TransactionOptions {
  /** How often the work runs again after a conflict. The default is 0. */
  retries?: number | undefined;
  /**
   * An idempotency key. A repeated request with the same key does not run the work again. It gets the first request's
   * result, parsed from JSON.
   */
  idempotency?: IdempotencyKey | undefined;
}

/**
 * Runs the work, called a block, in one transaction across all databases. Inside another block, it sets a savepoint
 * instead, and only the options `readOnly` and `isolation` count.
 */
export async function transaction<T>(work: Work<T>, options: BlockOptions = {}): Promise<T> {
  watchLibraries();
  const { retries = 0, idempotency, traceparent = activeTraceparent() } = options;

  const outer = currentBlock();
  if (outer && idempotency) throw new UsageError("only the outermost block can have an idempotency key");
  if (outer) return outer.nest(() => work(), options);

  for (let run = 0; ; run++) {
    const transaction = new Transaction({ ...options, traceparent });
    const block = new Block(transaction);

    let result: T;
    try {
      result = await block.run(idempotency ? () => runOnce(block, idempotency, work) : work);
      await transaction.commit();
    } catch (error) {
      // Prefer the failure that the transaction has recorded to the thrown error, because the application may have
      // caught or wrapped a conflict.
      const mayRepeat = run < retries && isConflict(transaction.failure ?? error);
      await transaction.close();
      if (!mayRepeat) throw error;

      await sleep(Math.random() * Math.min(10 * 2 ** run, 1000));
      continue;
    }

    await transaction.close();
    for (const hook of block.hooks) {
      await hook().catch((error) => console.error("pactum: a hook has failed after the commit:", error));
    }
    return result;
  }
}

/** Registers a function that runs once, after the transaction of the surrounding block has committed. */
export function afterCommit(hook: Work<unknown>): void {
  const block = currentBlock();
  if (!block) throw new UsageError("afterCommit() needs a block of transaction()");
  block.addHook(hook);
  block.transaction.steps++;
}
