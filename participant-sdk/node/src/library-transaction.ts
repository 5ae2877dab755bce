// Libraries such as Prisma and Kysely send BEGIN and COMMIT on a connection that they have taken from the pool. In a
// block, such a transaction becomes a savepoint. If `controlOf` misses a spelling, the statement reaches the gateway,
// which aborts the whole transaction. So nothing commits alone.

import type { QueryConfig, QueryResult } from "pg";
import type { Block } from "./block";
import type { Connection, Database } from "./database";
import { ignore, TransactionAborted } from "./errors";
import { ISOLATION_LEVELS, type Isolation } from "./transaction";

const MODES = `( isolation level (${ISOLATION_LEVELS.join("|")})| read (only|write)|( not)? deferrable)*`;
const CONTROLS = {
  BEGIN: new RegExp(`^(begin( work| transaction)?|start transaction)${MODES}$`),
  SET: new RegExp(`^set transaction${MODES}$`),
  COMMIT: /^(commit|end)( work| transaction)?$/,
  ROLLBACK: /^(rollback|abort)( work| transaction)?$/,
};

/** Longer statements are not looked at. */
const CONTROL_LENGTH_MAX = 500;

/** Recognises a statement that begins, configures or ends a transaction. */
export function controlOf(text: unknown): { command: string; isolation: Isolation | undefined } | undefined {
  if (typeof text !== "string" || text.length > CONTROL_LENGTH_MAX) return undefined;
  const words = text
    .toLowerCase()
    .replace(/(\/\*.*?\*\/|[\s,;])+/g, " ")
    .trim();
  const [command] = Object.entries(CONTROLS).find(([, form]) => form.test(words)) ?? [];
  return command ? { command, isolation: ISOLATION_LEVELS.find((level) => words.includes(level)) } : undefined;
}

/**
 * A library's transaction inside a block. Only the statements on its own connection are known to belong to it. Other
 * work in the meantime may be a part of it, or of another task, so a rollback around such work fails the block.
 */
export class LibraryTransaction {
  readonly #block: Block;
  readonly #database: Database;
  #end: () => void = ignore;
  /** The savepoint is set with the first statement, so that BEGIN does not wait for the pool. */
  #savepoint: string | undefined;
  /** What the transaction's count of steps is while nobody else has worked. */
  #steps: number;

  constructor(block: Block, database: Database) {
    block.check();
    this.#block = block;
    this.#database = database;
    this.#steps = block.transaction.steps;

    const ended = new Promise<void>((resolve) => {
      this.#end = resolve;
    });
    block.track(() => ended);
  }

  /** Whether this transaction has done all work since its BEGIN. */
  get #isAlone(): boolean {
    return this.#steps === this.#block.transaction.steps;
  }

  #use<T>(block: Block, send: (branch: Connection) => Promise<T>): Promise<T> {
    return block.use(this.#database, (branch) => {
      this.#steps++;
      return send(branch);
    });
  }

  query(block: Block, statement: QueryConfig, values?: unknown[]): Promise<QueryResult> {
    return this.#use(block, async (branch) => {
      if (!this.#savepoint) {
        this.#savepoint = `SAVEPOINT pactum_library_${block.transaction.steps}`;
        await branch.query(this.#savepoint);
      }
      const result = await branch.query(statement, values);
      // The library has rolled back to a savepoint of its own.
      if ([result].flat().some(({ command }) => command === "ROLLBACK") && !this.#isAlone) this.#failBlock();
      return result;
    });
  }

  async commit(): Promise<void> {
    try {
      await this.#use(this.#block, async (branch) => {
        this.#block.transaction.check([branch]);
        // RELEASE would also remove the later savepoints of others.
        if (this.#savepoint && this.#isAlone) await branch.query(`RELEASE ${this.#savepoint}`);
      });
    } catch (error) {
      await this.rollBack();
      throw error;
    }
    this.#end();
  }

  /** Never throws, since a library would report that error instead of the one that has caused the rollback. */
  async rollBack(): Promise<void> {
    await this.#use(this.#block, async (branch) => {
      if (!this.#isAlone) return this.#failBlock();
      if (!this.#savepoint) return;
      await branch.query(`ROLLBACK TO ${this.#savepoint}`);
      await branch.query(`RELEASE ${this.#savepoint}`);
    }).catch((cause) => this.#failBlock(cause));
    this.#end();
  }

  #failBlock(cause?: unknown): void {
    const reason =
      "a library's transaction has rolled back, but cannot undo the other work of that time: " +
      "put it into a nested transaction(), and catch the error outside of that";
    this.#block.failure ??= new TransactionAborted(reason, { cause });
  }
}
