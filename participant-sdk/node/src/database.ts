// The application's pools, and the connections that Pactum borrows from them.

import { setTimeout as sleep } from "node:timers/promises";
import type { ClientBase, QueryConfig, QueryResult } from "pg";
import { waitUntil } from "./deadline";
import { ignore, sqlState, UsageError } from "./errors";
import { outside } from "./scope";

interface Lease {
  client: ClientBase;
  release(mustClose: boolean): unknown;
}

/** Takes a connection from a pool of node-postgres or of Knex. */
export type Database = () => Promise<Lease>;

/** The open pools, in the order of their creation. The key is a wrapped pool or a Knex client. */
export const databases = new Map<unknown, Database>();

/** Finds the database of a wrapped pool, or of an instance of Knex or Drizzle. */
export function databaseOf(handle: unknown): Database {
  const { client, $client } = Object(handle);
  const database = databases.get($client ?? client ?? handle);
  if (!database) throw new UsageError("Pactum needs a database that was set up with wrapPool or PactumClient");
  return database;
}

export function firstDatabase(): Database {
  return databaseOf(databases.keys().next().value);
}

export class Connection {
  /** Whether the connection is unusable, because it was closed or the driver has stopped waiting for an answer. */
  isBroken = false;
  #isBusy = false;
  #lease: Lease | undefined;

  constructor(lease: Lease) {
    this.#lease = lease;
    listenForErrors(lease.client);
  }

  /** The transaction status: "I" outside of a transaction, "T" inside one, and "E" inside one that has failed. */
  get status() {
    return this.#lease?.client.getTransactionStatus();
  }

  async query(statement: string | QueryConfig, values?: unknown[]): Promise<QueryResult> {
    const client = this.#lease?.client;
    if (!client) throw new UsageError("the block of this statement has ended");

    this.#isBusy = true;
    try {
      return await client.query(statement, values);
    } catch (error) {
      // The driver reports an error before it has read the new transaction status. Sending an empty statement waits for
      // that status, and shows whether the connection still works.
      const isAlive = sqlState(error) && (await client.query("").catch(sqlState));
      this.isBroken ||= !isAlive;
      throw error;
    } finally {
      this.#isBusy = false;
    }
  }

  /** Calls one of the gateway's SQL functions, such as `pactum.enter`, and returns its result. */
  async call(name: "enter" | "turn" | "finish" | "outcome", ...values: [string] | []): Promise<string> {
    const result = await this.query(`SELECT pactum.${name}(${values.length ? "$1" : ""}) AS answer`, values);
    return result.rows[0].answer;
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
      if (!mustClose && lease.client.getTransactionStatus() !== "I") await lease.client.query("ROLLBACK");
    } catch {
      mustClose = true;
    }
    outside(() => lease.release(mustClose)).catch(ignore);
  }
}

/**
 * Ignores a client's `error` events, which would end the process if they had no listener. No error is lost, because the
 * next statement reports the closed connection.
 */
export function listenForErrors(client: ClientBase): void {
  client.off("error", ignore).on("error", ignore);
}

/**
 * Takes a connection from the pool and runs `firstUse` on it. If the connection turns out to be broken, tries another,
 * until the deadline. The caller must release the returned connection.
 */
export async function connect<T>(database: Database, deadline: number, firstUse: (taken: Connection) => Promise<T>) {
  for (let skipped = 0; ; skipped++) {
    // Connect outside of the async scope of the current transaction. A new socket remembers the async scope in which it
    // was created, and would pass that scope to the callbacks of its later users.
    const request = outside(database);
    const lease = await waitUntil(deadline, "a connection from the pool", request).catch((error) => {
      outside(async () => (await request).release(false)).catch(ignore);
      throw error;
    });

    const connection = new Connection(lease);
    try {
      if (!lease.client.getTransactionStatus) throw new UsageError("pactum-pg needs pg 8.21 or later");
      return { connection, answer: await firstUse(connection) };
    } catch (error) {
      await connection.release();
      if (!connection.isBroken || performance.now() >= deadline) throw error;
    }

    // Pause a little longer each time, so that a server which closes every new connection is not flooded.
    await sleep(skipped);
  }
}
