// PostgreSQL through node-postgres.

import { type ClientBase, escapeIdentifier, escapeLiteral, type QueryConfig, type QueryResult } from "pg";
import { BlockClient } from "./block-client";
import type { Dialect } from "./dialect";
import { sqlState, UsageError } from "./errors";

type Callback = (error: unknown, result?: QueryResult) => void;
type Statement = string | (QueryConfig & { callback?: Callback; submit?: unknown });

class PostgresBlockClient extends BlockClient {
  readonly escapeIdentifier = escapeIdentifier;
  readonly escapeLiteral = escapeLiteral;

  query(statement: Statement, values?: unknown[] | Callback, callback?: Callback): Promise<QueryResult> | undefined {
    if (typeof values === "function") return this.query(statement, undefined, values);

    const config = typeof statement === "string" ? { text: statement } : statement;
    if (config.submit) throw new UsageError("a block cannot use streams or pg-cursor: use DECLARE and FETCH");
    if (config.callback) return this.query({ ...config, callback: undefined }, values, callback ?? config.callback);

    const result = this.send(config, values);
    if (!callback) return result;

    // Call the callback from a promise, so that it runs in its caller's async scope. The driver would run it in the
    // scope of the socket.
    result.then((answer) => callback(null, answer), callback);
    return undefined;
  }
}

export const postgres: Dialect = {
  isPostgres: true,
  send: (client: ClientBase, statement, values) => client.query(statement, values),
  // The driver reports an error before it has read the new transaction status. An empty statement waits for that.
  survives: async (client: ClientBase, error) => Boolean(sqlState(error) && (await client.query("").catch(sqlState))),
  status(client: ClientBase) {
    if (!client.getTransactionStatus) throw new UsageError("pactum-pg needs pg 8.21 or later");
    return client.getTransactionStatus() ?? undefined;
  },
  isInTransaction: async (client) => postgres.status(client) === "T",
  call: (name, values) => ({ text: `SELECT pactum.${name}(${values.length ? "$1" : ""})`, values }),
  begin: ({ isolation, readOnly }) => [
    `BEGIN${isolation ? ` ISOLATION LEVEL ${isolation}` : ""}${readOnly ? " READ ONLY" : ""}`,
  ],
  end: (how) => (how === "commit" ? "COMMIT" : "ROLLBACK"),
  newClient: (owner, source, isHeld) => new PostgresBlockClient(owner, source, isHeld),
};
