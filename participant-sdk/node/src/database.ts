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

/** The open pools, oldest first. The key is a wrapped pool or a client of Knex. */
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
  /** Whether the connection is closed, or the driver has stopped waiting for an answer. */
  isBroken = false;
  #isBusy = false;
  #lease: Lease | undefined;

  constructor(lease: Lease) {
    this.#lease = lease;
    listenForErrors(lease.client);
  }

  /** "I" outside of a transaction, "T" inside, and "E" after an error inside. */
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
      // The driver reports an error before it has read the new status. An empty statement waits for that.
      const isAlive = sqlState(error) && (await client.query("").catch(sqlState));
      this.isBroken ||= !isAlive;
      throw error;
    } finally {
      this.#isBusy = false;
    }
  }

  /** Sends one of the gateway's calls. */
  async call(name: "enter" | "turn" | "finish" | "outcome", ...values: [string] | []): Promise<string> {
    const result = await this.query(`SELECT pactum.${name}(${values.length ? "$1" : ""}) AS answer`, values);
    return result.rows[0].answer;
  }

  /** Rolls back what is open. A busy connection is closed instead, since its statement may wait for a lock. */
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

/** An `error` event without a listener ends the process. The next statement reports the closed connection anyway. */
export function listenForErrors(client: ClientBase): void {
  client.off("error", ignore).on("error", ignore);
}

/** Takes connections until one survives its first use. The caller releases that one. */
export async function connect<T>(database: Database, deadline: number, firstUse: (taken: Connection) => Promise<T>) {
  for (let skipped = 0; ; skipped++) {
    // A new socket keeps the scope of its creation, and would pass it on to the callbacks of later users.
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

    // The growing pause spares a server that closes each new connection too.
    await sleep(skipped);
  }
}
