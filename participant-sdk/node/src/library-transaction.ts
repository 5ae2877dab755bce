// Libraries such as Prisma and Kysely send BEGIN and COMMIT on a connection that they have taken from the pool. In a
// block, such a transaction becomes a savepoint. If `controlOf` misses a spelling, the statement reaches the gateway,
// which aborts the whole transaction. So nothing commits alone.

import type { QueryConfig, QueryResult } from "pg";
import type { Block } from "./block";
import type { Connection, Database } from "./database";
import { waitUntil } from "./deadline";
import { TransactionAborted } from "./errors";
import { innerHelper, type Level } from "./savepoints";
import { setsForSession, takesLock } from "./statements";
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

export interface Control {
  command: string;
  isolation: Isolation | undefined;
  readOnly: boolean | undefined;
}

/** Recognises a statement that begins, configures or ends a transaction. */
export function controlOf(text: unknown): Control | undefined {
  if (typeof text !== "string" || text.length > CONTROL_LENGTH_MAX) return undefined;
  const words = text
    .toLowerCase()
    .replace(/(\/\*.*?\*\/|[\s,;])+/g, " ")
    .trim();
  const [command] = Object.entries(CONTROLS).find(([, form]) => form.test(words)) ?? [];
  if (!command) return undefined;
  const access = words.match(/read (only|write)/g)?.at(-1);
  const isolation = ISOLATION_LEVELS.find((level) => words.includes(level));
  return { command, isolation, readOnly: access === undefined ? undefined : access === "read only" };
}

/**
 * A library's transaction inside a block. Only the statements on its own connection are known to belong to it. Other
 * work in the meantime may be a part of it, or of another task, so a rollback around such work fails the block.
 */
export class LibraryTransaction implements Level {
  readonly savepoint: string;
  readonly helper: string;
  isReadOnly = false;

  readonly #block: Block;
  readonly #database: Database;
  /** The helper of its connection, which goes on after it. */
  readonly #outer: string;
  readonly #ended = Promise.withResolvers<void>();
  /** It is set with the first statement, so that BEGIN does not wait for the pool. */
  #branch: Connection | undefined;
  #hasStatements = false;
  #turn: Promise<unknown> | undefined;
  /** What the transaction's count of steps is while nobody else has worked. */
  #steps: number;

  constructor(block: Block, database: Database, outer: string) {
    block.check();
    this.#block = block;
    this.#database = database;
    this.#outer = outer;
    this.#steps = block.transaction.steps;

    const name = block.transaction.newName("t");
    this.savepoint = `pactum_${name}`;
    this.helper = innerHelper(outer, name);
    block.track(() => this.#ended.promise);
  }

  /** Whether it has done all work since its BEGIN, or others cannot lose anything by its rollback. */
  get #isAlone(): boolean {
    return this.isReadOnly || this.#steps === this.#block.transaction.steps;
  }

  async setMode({ isolation, readOnly }: Control): Promise<void> {
    this.#block.checkIsolation(isolation);
    if (readOnly === undefined || this.#block.transaction.options.readOnly) return;
    if (!this.#hasStatements) this.isReadOnly = readOnly;
    else await this.query(this.#block, { text: `SET TRANSACTION READ ${readOnly ? "ONLY" : "WRITE"}` });
  }

  /**
   * On one connection, no lock keeps two transactions apart, and they have the same settings for the session. So those
   * that need either take turns.
   */
  #waitForOthers(): Promise<unknown> {
    const { lockers, transaction } = this.#block;
    const earlier = lockers.get(this.#database) ?? Promise.resolve();
    lockers.set(this.#database, Promise.all([earlier, this.#ended.promise]));
    const subject =
      "another transaction with locks in this block: if one is inside the other, give it a nested transaction()";
    const startOver = () => {
      if (!this.#branch) this.#steps = transaction.steps;
    };
    return waitUntil(transaction.deadline, subject, earlier).then(startOver, (error) => transaction.doom(error));
  }

  async query(block: Block, statement: QueryConfig, values?: unknown[]): Promise<QueryResult> {
    this.#hasStatements = true;
    if (takesLock(statement.text) || setsForSession(statement.text)) this.#turn ??= this.#waitForOthers();
    if (this.#turn) await this.#turn;
    const send = async (branch: Connection) => {
      this.#branch = branch;
      this.#steps++;
      const result = await branch.query(statement, values);
      // The library has rolled back to a savepoint of its own.
      if ([result].flat().some(({ command }) => command === "ROLLBACK") && !this.#isAlone) this.#failBlock();
      return result;
    };
    return block.use(this.#database, send, { level: this, helper: this.helper });
  }

  async commit(): Promise<void> {
    try {
      await this.#inTurn(async () => {
        this.#block.transaction.check(this.#branch && [this.#branch]);
        // RELEASE would also remove the later savepoints of others.
        if (this.#isAlone) await this.#branch?.savepoints.release(this, this.#outer);
      });
    } catch (error) {
      await this.rollBack();
      throw error;
    }
    this.#ended.resolve();
  }

  /** Never throws, since a library would report that error instead of the one that has caused the rollback. */
  async rollBack(): Promise<void> {
    await this.#inTurn(async () => {
      if (!this.#isAlone) return this.#failBlock();
      await this.#branch?.savepoints.rollBack(this);
      await this.#branch?.savepoints.release(this, this.#outer);
    }).catch((cause) => this.#failBlock(cause));
    this.#ended.resolve();
  }

  async #inTurn(step: () => Promise<void>): Promise<void> {
    if (this.#turn) await this.#turn;
    return this.#block.track(() => this.#block.transaction.enqueue(step));
  }

  #failBlock(cause?: unknown): void {
    const reason =
      "a library's transaction has rolled back, but cannot undo the other work of that time: " +
      "put it into a nested transaction(), and catch the error outside of that";
    this.#block.failure ??= new TransactionAborted(reason, { cause });
  }
}
