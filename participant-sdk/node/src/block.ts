// A block is one call of transaction() or join(). This file tracks whether it is still open, and manages the savepoints of
// nested blocks.

import { AsyncResource } from "node:async_hooks";
import type { QueryConfig, QueryResult } from "pg";
import type { Connection, Database } from "./database";
import { waitUntil } from "./deadline";
import { TransactionAborted, UsageError } from "./errors";
import { innerHelper, type Level } from "./savepoints";
import { outside, runIn, type Work } from "./scope";
import { isPlain } from "./statements";
import { ISOLATION_LEVELS, type Isolation, type Transaction } from "./transaction";

export interface NestOptions {
  isolation?: Isolation | undefined;
  readOnly?: boolean | undefined;
  /** Whether it is a savepoint without Pactum too, so that its local settings outlast it. */
  isSavepoint?: boolean;
}

interface Within {
  level?: Level;
  helper?: string | undefined;
  /** The statement, if the step sends only that. */
  text?: string;
}

export class Block implements Level {
  readonly transaction: Transaction;
  readonly savepoint: string;
  readonly isReadOnly: boolean;
  /** The helper to which its statements belong. The outermost block has the empty name. */
  helper: string;
  /** The blocks from the outermost one to this one. */
  readonly path: Block[];
  readonly hooks: (() => Promise<unknown>)[] = [];
  /** For each database, the end of the libraries' transactions that have taken or asked for locks there. */
  readonly lockers = new Map<Database, Promise<unknown>>();
  /** Why this block cannot succeed. Unlike after a failure of the transaction, an outer block can still commit. */
  failure: Error | undefined;

  #state: "open" | "succeeded" | "failed" = "open";
  /** How many statements, calls and nested blocks are still running in this block and in those nested in it. */
  #running = 0;
  /** The connections that a nested block has used. */
  readonly #used = new Set<Connection>();
  /** Set if a rollback to this block's savepoint would undo too little or too much. The text gives the reason. */
  #irreversible: string | undefined;
  #child: Block | undefined;
  #children: Promise<unknown> = Promise.resolve();

  constructor(transaction: Transaction, parent?: Block, { readOnly, isSavepoint }: NestOptions = {}) {
    this.transaction = transaction;
    this.path = [...(parent?.path ?? []), this];
    this.savepoint = `pactum_${this.path.length}`;
    this.isReadOnly = Boolean(readOnly && !transaction.options.readOnly);
    this.helper =
      !parent || isSavepoint ? (parent?.helper ?? "") : innerHelper(parent.helper, transaction.newName("t"));
  }

  get #isRolledBack(): boolean {
    return this.path.some((block) => block.#state === "failed");
  }

  get isOpen(): boolean {
    return this.path.every((block) => block.#state === "open");
  }

  /** Throws if the block has ended, or the transaction has failed. */
  check(): void {
    if (!this.isOpen) {
      const error = new UsageError("the block has ended: await this work in the block, or start it with outside()");
      // This statement comes from a task that was not awaited. Abort the transaction, so that the task's earlier
      // statements do not commit without it.
      throw this.#isRolledBack ? error : this.transaction.doom(error);
    }
    this.transaction.check();
  }

  async run<T>(work: Work<T>): Promise<T> {
    try {
      const result = await runIn({ block: this }, work);
      // Report an abort first, because it can be the reason why a statement is still running, as after a timeout.
      this.transaction.check(this.#used);
      if (this.failure) throw this.failure;
      if (this.#running > 0) {
        throw new UsageError("the block has ended while a statement, call or nested block was running: await it");
      }
      this.#state = "succeeded";
      return result;
    } catch (error) {
      this.#state = "failed";
      throw error;
    }
  }

  /**
   * Runs a statement, call or nested block, and counts it as running, so that the block cannot succeed before it ends.
   */
  async track<T>(work: () => Promise<T>): Promise<T> {
    this.check();
    for (const block of this.path) block.#running++;
    try {
      return await work();
    } finally {
      for (const block of this.path) block.#running--;
    }
  }

  query(database: Database, statement: string | QueryConfig, values?: unknown[], helper?: string) {
    const text = typeof statement === "string" ? statement : statement.text;
    return this.use<QueryResult>(database, (branch) => branch.query(statement, values), { helper, text });
  }

  /** Runs one step on the transaction's connection to a database. It may belong to a library's transaction. */
  use<T>(database: Database, statements: (branch: Connection) => Promise<T>, within: Within): Promise<T> {
    const levels = [...this.path.slice(1), ...(within.level ? [within.level] : [])];
    const helper = within.helper ?? this.helper;
    const send = async (branch: Connection) => {
      this.#noteUse(branch);
      await branch.savepoints.enter(levels, helper);
      this.transaction.steps++;
      return statements(branch);
    };
    const step = () => {
      this.check();
      return this.transaction.use(database, send, levels.length === 0 && !helper && isPlain(within.text));
    };
    return this.track(() => this.transaction.enqueue(step));
  }

  #noteUse(branch: Connection): void {
    for (const block of this.path.slice(1)) block.#used.add(branch);
    for (let inner = this.#child; inner; inner = inner.#child) {
      if (inner.isReadOnly) break;
      inner.#irreversible =
        "an outer block has worked at the same time: put all that work into one nested transaction()";
    }
  }

  /**
   * Records the branches (local transactions) of a called service as a part of the transaction. A savepoint cannot undo
   * that service's work.
   */
  enlist(branches: string): void {
    if (this.#isRolledBack) {
      throw this.transaction.doom(new TransactionAborted("a service has worked for a block that was rolled back"));
    }
    this.transaction.steps++;
    this.transaction.enlisted.push(branches);
    this.forbidRollback("it has called a service");
  }

  /** Makes the transaction abort if this block or one around it rolls back. That spares `outer` and those around that. */
  forbidRollback(reason: string, outer?: Block): void {
    for (const block of this.path) if (!outer?.path.includes(block)) block.#irreversible = reason;
  }

  /** Lets a function run after the transaction has committed. */
  addHook(hook: Work<unknown>): void {
    if (this.transaction.isJoined) {
      const problem = "a called service never learns the outcome, so it cannot have hooks: use the outbox";
      throw this.transaction.doom(new UsageError(problem));
    }
    this.check();
    // The hook keeps the application's own async scopes, which may name a tenant.
    this.hooks.push(AsyncResource.bind(() => outside(hook)));
  }

  checkIsolation(isolation: Isolation | undefined): void {
    const level = this.transaction.options.isolation ?? "read committed";
    if (isolation && ISOLATION_LEVELS.indexOf(isolation) > ISOLATION_LEVELS.indexOf(level)) {
      throw new UsageError(`a nested block cannot raise the isolation level: give the outermost one "${isolation}"`);
    }
  }

  /** Runs a nested block. It first waits for nested blocks that started earlier, because savepoints cannot overlap. */
  async nest<T>(work: (inner: Block) => T | PromiseLike<T>, options: NestOptions): Promise<T> {
    this.checkIsolation(options.isolation);

    const earlier = this.#children;
    const result = this.track(async () => {
      await waitUntil(this.transaction.deadline, "the end of another nested block", earlier);
      this.check();
      return this.#runChild(work, options);
    });
    this.#children = Promise.allSettled([earlier, result]).then(() => undefined);
    return result;
  }

  async #runChild<T>(work: (inner: Block) => T | PromiseLike<T>, options: NestOptions): Promise<T> {
    const child = new Block(this.transaction, this, options);
    this.#child = child;
    try {
      const result = await child.run(() => work(child));
      this.hooks.push(...child.hooks);
      return result;
    } finally {
      // Release or roll back the nested block's savepoints. That is not needed if an outer block has failed, because
      // the outer rollback removes these savepoints too.
      if (!this.#isRolledBack) await this.transaction.enqueue(() => child.#endSavepoints(this));
      this.#child = undefined;
    }
  }

  async #endSavepoints(outer: Block): Promise<void> {
    this.transaction.steps++;
    const hasFailed = this.#state === "failed";
    if (hasFailed && this.#irreversible) {
      this.transaction.doom(new TransactionAborted(`a nested block cannot roll back, since ${this.#irreversible}`));
    }
    if (this.transaction.failure) return;

    try {
      for (const { savepoints } of this.#used) {
        if (hasFailed) await savepoints.rollBack(this);
        await savepoints.release(this, outer.helper);
      }
    } catch (error) {
      this.transaction.doom(error);
    }
  }
}
