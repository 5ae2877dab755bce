// A Knex dialect that runs queries in the surrounding block (a call of atomic() or join()). Like every dialect, it
// consists of a subclass of Client and a subclass of Transaction.

import type { Knex } from "knex";
import { BlockClient } from "./block-client";
import { type Database, databases, type Lease } from "./database";
import { ignore, TransactionAborted, UsageError } from "./errors";
import { currentBlock, refuseInBlock, runIn, scopes } from "./scope";
import { SPARE } from "./spares";
import type { Isolation } from "./transaction";

type Container = (trx: Knex.Transaction) => unknown;

/** Declares the base class of Knex's transactions, for which Knex ships no types. */
declare class KnexTransaction {
  constructor(client: Knex.Client, container: Container, config: unknown, outer: unknown);
  client: Knex.Client;
  isolationLevel?: Isolation;
  acquireConnection(config: Knex.TransactionConfig, run: (connection: unknown) => Promise<unknown>): Promise<unknown>;
  query(connection: unknown, sql: string, status?: number, value?: unknown): Promise<unknown>;
}

const PostgresClient: typeof Knex.Client = require("knex/lib/dialects/postgres");
const BaseTransaction: typeof KnexTransaction = require("knex/lib/execution/transaction");

/** The values of the `status` argument with which Knex tells a dialect to commit or to roll back. */
const COMMIT = 1;
const ROLLBACK = 2;

/** A Knex transaction inside a block. It runs as a nested block, which has a savepoint in each database. */
class NestedTransaction extends BaseTransaction {
  #ended: Promise<unknown> | undefined;
  #status: number | undefined;

  override async acquireConnection(config: Knex.TransactionConfig, run: (connection: unknown) => Promise<unknown>) {
    const outer = config.connection ?? (await this.client.acquireConnection());
    if (!(outer instanceof BlockClient)) throw new UsageError("a block cannot use a connection from outside");

    // After `trx.rollback()` without an error, Knex resolves its promise instead of rejecting it. Throw this symbol
    // then, so that the nested block still rolls back.
    const quietRollback = Symbol();
    const nested = outer.block.nest(async (block) => {
      const result = await run(new BlockClient(block, outer.source));
      if (this.#status === ROLLBACK) throw quietRollback;
      return result;
    }, this.isolationLevel);

    this.#ended = nested.catch((error) => {
      if (error !== quietRollback) throw error;
    });
    return this.#ended;
  }

  /**
   * Knex calls this method only to begin and end its transaction. The nested block does both with savepoints, so Knex's
   * own SQL is not sent.
   */
  override async query(connection: unknown, sql: string, status?: number, value?: unknown) {
    this.#status ??= status;
    await runIn({ isMuted: true }, () => super.query(connection, sql, status, value));

    if (status === COMMIT) await this.#ended;
    if (status === ROLLBACK) await this.#ended?.catch(ignore);
  }
}

async function lease(owner: Knex.Client): Promise<Lease> {
  const { acquireConnection, releaseConnection } = PostgresClient.prototype;
  const client = await acquireConnection.call(owner);
  const release = async (mustClose: boolean) => {
    if (mustClose) await owner.destroyRawConnection(client).catch(ignore);
    await releaseConnection.call(owner, client);
  };
  return { client, release };
}

/** Give Knex this class as its `client`, instead of "pg". Its queries then belong to the surrounding block. */
export class PactumClient extends PostgresClient {
  // These fields are not #private ones, because Knex copies its clients without calling their constructor, and such a
  // copy would lack a #private field.
  private spare: Knex.Client | undefined;
  private readonly source: Database = {
    limits: () => ({ waitMs: Object(this.pool).acquireTimeoutMillis }),
    acquire: () => lease(this),
    acquireSpare: async () => {
      if (!this.pool) return lease(this);
      this.spare ??= new PostgresClient({ ...this.config, pool: { ...this.config.pool, ...SPARE } });
      return lease(this.spare);
    },
  };

  constructor(config: Knex.Config) {
    super(config);
    if (this.pool) databases.set(this, this.source);
  }

  override initializePool(config?: object) {
    super.initializePool(config);
    // The base class's constructor also calls this method, before the field `source` is initialised.
    if (this.source) databases.set(this, this.source);
  }

  override async destroy(callback: unknown) {
    databases.delete(this);
    await Promise.all([super.destroy(callback), this.spare?.destroy(undefined)]);
    this.spare = undefined;
  }

  override async acquireConnection() {
    const block = currentBlock();
    return block ? new BlockClient(block, this.source) : super.acquireConnection();
  }

  override async releaseConnection(connection: unknown) {
    if (!(connection instanceof BlockClient)) await super.releaseConnection(connection);
  }

  override async query(connection: unknown, query: unknown) {
    // Inside a block, refuse a connection that was taken outside of it. Plain strings are let through, because Knex
    // ends its transactions with them, and refusing them would return an open transaction to the pool.
    if (!(connection instanceof BlockClient) && typeof query !== "string") refuseInBlock();
    return super.query(connection, query);
  }

  override async cancelQuery(connection?: unknown) {
    if (!(connection instanceof BlockClient)) return Reflect.apply(super.cancelQuery, this, [connection]);

    const { transaction } = connection.block;
    transaction.doom(new TransactionAborted("a query was cancelled at its timeout"));
    await transaction.close();
  }

  override transaction(container: Container, config: unknown, outer: unknown): Knex.Transaction {
    if (outer instanceof NestedTransaction || currentBlock()) {
      const nested: Container = (trx) => container(refuseExecutionPromise(trx));
      return new NestedTransaction(this, nested, config, outer) as unknown as Knex.Transaction;
    }

    const local: Container = (trx) => scopes.run({ isInLocalTransaction: () => !trx.isCompleted() }, container, trx);
    return super.transaction(local, config, outer);
  }
}

/**
 * Makes `trx.executionPromise` throw. Applications use that promise as an after-commit hook, but inside a block it
 * would resolve before the real commit.
 */
function refuseExecutionPromise(trx: Knex.Transaction): Knex.Transaction {
  const get = () => {
    throw new UsageError("in a block, use afterCommit() instead of executionPromise");
  };
  return Object.defineProperty(trx, "executionPromise", { get, enumerable: false });
}
