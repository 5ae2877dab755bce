import type { Block } from "./block";
import { databaseOf } from "./database";
import { overlay } from "./overlay";
import { currentBlock, runIn } from "./scope";
import type { Isolation } from "./transaction";

interface Config {
  isolationLevel?: Isolation;
  accessMode?: "read only" | "read write";
}

/**
 * The part of Drizzle that is used here. Drizzle's own types are avoided, as they differ for `import` and `require`.
 */
interface Drizzle {
  transaction<T>(work: (tx: Drizzle) => Promise<T>, config?: Config): Promise<T>;
}

/**
 * Wraps `db`, so that `db.transaction()` inside `transaction()` runs as a nested `transaction()`, with savepoints. `db` must use
 * a pool from `wrapPool`.
 */
export function wrapDrizzle<D extends Drizzle>(db: D): D {
  // This throws if `db` uses an unwrapped pool, whose statements would commit outside the transaction.
  databaseOf(db);
  return withNestedBlocks(db, false);
}

/**
 * The nested blocks have no settings of their own, since Drizzle's connection keeps those. If `db` is itself a transaction,
 * their savepoints replace Drizzle's.
 */
function withNestedBlocks<D extends Drizzle>(db: D, isTransaction: boolean): D {
  const transaction: Drizzle["transaction"] = async (work, config) => {
    const outer = currentBlock();
    if (outer) {
      const run = (block: Block) => {
        const unmuted = (tx: Drizzle) => runIn({ block }, () => work(withNestedBlocks(tx, true)));
        return runIn({ block, isMuted: isTransaction }, () => db.transaction(unmuted, config));
      };
      return outer.nest(run, { isSavepoint: true });
    }

    let isOpen = true;
    try {
      return await db.transaction((tx) => runIn({ isInLocalTransaction: () => isOpen }, () => work(tx)), config);
    } finally {
      isOpen = false;
    }
  };
  return overlay(db, { transaction });
}
