// The application's pools, and the connections that Pactum borrows from them.

import { setTimeout as sleep } from "node:timers/promises";
import type { QueryConfig, QueryResult } from "pg";
import { waitUntil } from "./deadline";
import type { Call, Client, Dialect, Mode } from "./dialect";
import { ignore, sqlState, UsageError } from "./errors";
import { Savepoints } from "./savepoints";
import { outside, scopes } from "./scope";
import { shared } from "./shared";

const LOGINS_MAX = 3;
const QUICK_FAILURE_MS = 2000;
/** With the growing pauses between them, so many broken connections take about 30 s. */
const SKIPPED_MAX = 250;

export interface Lease {
  client: Client;
  release(mustClose: boolean): unknown;
}

/** A pool of node-postgres, mysql2 or Sequelize. */
export interface Database {
  readonly dialect: Dialect;
  /** A connection of mysql2 that has logged in. It lends its settings and its escaping to the stand-ins. */
  sample?: object;
  acquire(): Promise<Lease>;
  /** Whether one more caller would have to wait until another gives its connection back. */
  isFull(): boolean;
  /** Makes a second pool with the same settings and hooks, but without a limit. */
  newSpare(): { acquire(): Promise<Lease>; close(): Promise<unknown> };
  /** Whether the application cleans up when a connection returns, and may need to recognise its client for that. */
  hearsOfRelease?(): boolean;
  /** How long the pool lets a caller wait for a connection. */
  limits(): { waitMs: number | undefined };
}

/** The open pools, in the order of their creation. The key is a wrapped pool or Sequelize. */
export const databases = shared("databases", new Map<unknown, Database>());

/** Finds the database of a wrapped pool, or of an instance of Knex, Drizzle, Sequelize or TypeORM. */
export function databaseOf(handle: unknown): Database {
  const { client, $client, driver } = Object(handle);
  const pool = $client ?? client?.config?.connectionPool ?? driver?.master ?? driver?.pool ?? handle;
  const database = databases.get(pool) ?? databases.get(pool?.pool);
  if (!database)
    throw new UsageError("Pactum needs a database that was set up with wrapPool: for Prisma or Kysely, pass the pool");
  return database;
}

export function firstDatabase(): Database {
  return databaseOf(databases.keys().next().value);
}

/** The connections that are known to lead to a database itself. */
const directClients = new WeakSet<object>();
/** For connections to a gateway, whether a transaction may write before `pactum.enter`. Under a strict name it may not. */
const writesLocally = new WeakMap<object, boolean>();

export class Connection {
  /** Only tests have other branches: see `withoutGateway`. */
  isAtGateway = true;
  /** Whether the connection is unusable, because it was closed or the driver has stopped waiting for an answer. */
  isBroken = false;
  /** Whether the branch is an open savepoint in the transaction of a test's fixture. */
  isInFixture = false;
  /** Whether its transaction needs no `pactum.enter` before its first statement. */
  beganLocally = false;
  /** Whether it must not return to the pool after its rollback or commit. */
  mustClose = false;
  readonly savepoints: Savepoints;
  readonly #dialect: Dialect;
  /** Whether a transaction was begun on it, and has not committed. */
  #isOpen = false;
  #isBusy = false;
  #lease: Lease | undefined;

  constructor(lease: Lease, dialect: Dialect) {
    this.#dialect = dialect;
    this.savepoints = new Savepoints((text) => this.query(text), dialect);
    this.#lease = lease;
    listenForErrors(lease.client);
  }

  /** The transaction status: "I" outside of a transaction, "T" inside one, and "E" inside one that has failed. */
  get status() {
    return this.#lease && this.#statusOf(this.#lease.client);
  }

  /** The error with which the connection has ended, if the driver has noticed that. */
  get loss(): unknown {
    return this.#lease && losses.get(this.#lease.client);
  }

  #statusOf(client: Client): string {
    return this.#dialect.status(client) ?? (this.#isOpen ? "T" : "I");
  }

  /** Runs a statement outside of the async scope, so that strays.ts does not take it for one of another pool. */
  query(statement: string | QueryConfig, values?: unknown[]): Promise<QueryResult> {
    return scopes.run({}, () => this.#query(statement, values));
  }

  async #query(statement: string | QueryConfig, values?: unknown[]): Promise<QueryResult> {
    const client = this.#lease?.client;
    if (!client) throw new UsageError("the block of this statement has ended");

    this.#isBusy = true;
    try {
      return await this.#dialect.send(client, statement, values);
    } catch (error) {
      this.isBroken ||= !(await this.#dialect.survives(client, error));
      throw error;
    } finally {
      this.#isBusy = false;
    }
  }

  /** Begins the branch. In tests, a fixture may have begun a transaction on this connection. */
  async begin(mode: Mode, mayBypass: boolean, mayBeLocal: boolean): Promise<void> {
    const client = Object(this.#lease?.client);
    this.isInFixture = mayBypass && (await outside(() => this.#dialect.isInTransaction(client)));
    this.isAtGateway = !mayBypass || (!this.isInFixture && (await this.#leadsToGateway()));
    if (mayBeLocal && this.isAtGateway && this.#dialect.isPostgres) {
      this.beganLocally = writesLocally.get(client) ?? (await this.#askWhetherWritesLocally(client));
    }
    this.#isOpen = true;
    for (const text of this.isInFixture ? ["SAVEPOINT pactum"] : this.#dialect.begin(mode, this.isAtGateway)) {
      await this.query(text);
    }
  }

  async #askWhetherWritesLocally(client: object): Promise<boolean> {
    // This fails without a gateway, so that a wrong address shows before the first block that uses two databases.
    await this.call("catch_up", "");
    const { rows } = await this.query("SHOW default_transaction_read_only");
    const isWritable = Object.values(rows[0])[0] === "off";
    writesLocally.set(client, isWritable);
    return isWritable;
  }

  async #leadsToGateway(): Promise<boolean> {
    const client = Object(this.#lease?.client);
    try {
      return !directClients.has(client) && (await this.call("catch_up", "")) === "ok";
    } catch (error) {
      if (!["3F", "42"].includes(sqlState(error)?.slice(0, 2) ?? "")) throw error;
      directClients.add(client);
      return false;
    }
  }

  async commit(): Promise<void> {
    await this.query(this.isInFixture ? "RELEASE SAVEPOINT pactum" : this.#dialect.end("commit", this.isAtGateway));
    this.#isOpen = false;
  }

  /** Calls one of the gateway's SQL functions, such as `pactum.enter`, and returns its result. */
  async call(name: Call, ...values: [string] | []): Promise<string> {
    const { rows } = await this.query(this.#dialect.call(name, values));
    return String(Object.values(rows[0])[0]);
  }

  /**
   * Rolls back any open transaction, and returns the connection to its pool. If a statement is still running, the
   * connection is closed instead, because that statement may be waiting for a lock, and a ROLLBACK would queue behind
   * it.
   */
  async release(): Promise<void> {
    const lease = this.#lease;
    if (!lease) return;
    this.#lease = undefined;

    let mustClose = this.isBroken || this.#isBusy;
    try {
      for (const text of mustClose ? [] : this.#rollback(lease.client)) {
        await outside(() => this.#dialect.send(lease.client, text));
      }
    } catch {
      mustClose = true;
    }
    outside(() => lease.release(mustClose || this.mustClose)).catch(ignore);
  }

  #rollback(client: Client): string[] {
    if (this.isInFixture) return this.#isOpen ? ["ROLLBACK TO pactum", "RELEASE SAVEPOINT pactum"] : [];
    const status = this.#statusOf(client);
    // A function may have taken a session lock, and the error has kept the application from freeing it.
    if (status === "E" && this.beganLocally) return ["ROLLBACK; SELECT pg_advisory_unlock_all()"];
    return status === "I" ? [] : [this.#dialect.end("roll_back", this.isAtGateway)];
  }
}

/** For each closed connection, the error with which it has ended. */
const losses = new WeakMap<object, unknown>();

function noteLoss(this: Client, error: unknown): void {
  if (!losses.has(this)) losses.set(this, error);
}

/** Takes a client's `error` events, which would end the process if they had no listener. */
export function listenForErrors(client: Client): void {
  client.off("error", noteLoss).on("error", noteLoss);
}

/** A login that fails at once may have reached a gateway that stops, so it is tried again. A timeout is not. */
async function acquire(database: Database): Promise<Lease> {
  const end = performance.now() + Math.min(QUICK_FAILURE_MS, (database.limits().waitMs || Infinity) / 2);
  for (let attempt = 1; ; attempt++) {
    try {
      return await database.acquire();
    } catch (error) {
      if (attempt === LOGINS_MAX || performance.now() >= end) throw error;
    }
  }
}

/**
 * Takes a connection from the pool and runs `firstUse` on it. If the connection turns out to be broken, tries another,
 * until the deadline. The caller must release the returned connection.
 */
export async function connect<T>(database: Database, deadline: number, firstUse: (taken: Connection) => Promise<T>) {
  for (let skipped = 0; ; skipped++) {
    // Connect outside of the async scope of the current transaction. A new socket remembers the async scope in which it
    // was created, and would pass that scope to the callbacks of its later users.
    const request = outside(() => acquire(database));
    const lease = await waitUntil(deadline, "a connection from the pool", request).catch((error) => {
      outside(async () => (await request).release(false)).catch(ignore);
      throw error;
    });

    const connection = new Connection(lease, database.dialect);
    try {
      return { connection, answer: await firstUse(connection) };
    } catch (error) {
      await connection.release();
      if (!connection.isBroken || skipped === SKIPPED_MAX || performance.now() >= deadline) throw error;
    }

    // Pause a little longer each time, so that a server which closes every new connection is not flooded.
    await sleep(skipped);
  }
}
