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

/** `isSavepoint` says that `db` is a transaction, whose own transactions are savepoints without Pactum too. */
function withNestedBlocks<D extends Drizzle>(db: D, isSavepoint: boolean): D {
  const transaction: Drizzle["transaction"] = async (work, config) => {
    const outer = currentBlock();
    if (outer) {
      const options = { isolation: config?.isolationLevel, readOnly: config?.accessMode === "read only", isSavepoint };
      return outer.nest((block) => {
        const unmuted = (tx: Drizzle) => runIn({ block }, () => work(withNestedBlocks(tx, true)));
        return runIn({ block, isMuted: true }, () => db.transaction(unmuted));
      }, options);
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
