// MySQL and MariaDB through mysql2. There `pactum.enter` begins the local transaction, and another call ends it.

import { EventEmitter } from "node:events";
import type { QueryConfig, QueryResult } from "pg";
import { BlockClient } from "./block-client";
import type { Dialect } from "./dialect";
import { sqlState, UsageError } from "./errors";

export type Callback = (error: unknown, rows?: unknown, fields?: unknown) => void;
type Method = "query" | "execute";

/** The part of a connection of mysql2 that is used here. Its promises are only a layer above these callbacks. */
export interface MysqlConnection extends EventEmitter, Record<Method, (...parameters: unknown[]) => unknown> {
  stream: EventEmitter;
  release(): void;
  destroy(): void;
}

/** What a pool and its connections have in common. */
export interface Formatter extends Record<"escape" | "escapeId" | "format", (...parameters: unknown[]) => string> {
  config: { connectionConfig: object };
}

/** A statement, with the method and the parameters that the driver gets for it. */
interface Statement extends QueryConfig {
  method: Method;
  parameters: unknown[];
}

/** The flag of the server's status for an open transaction. */
const IN_TRANSACTION = 1;

/** A valid argument of a call needs no escapes. One that comes from another service may be anything. */
const PLAIN_TEXT = /^[ -&(-[\]-~]*$/;

/** A statement of this package, whose rows must not depend on the options of the application's pool. */
function own(text: string): Statement {
  const typeCast = (field: { string(): unknown }) => field.string();
  return { text, method: "query", parameters: [{ sql: text, rowsAsArray: false, nestTables: false, typeCast }] };
}

function send(client: MysqlConnection, statement: string | QueryConfig): Promise<QueryResult> {
  const { text, method, parameters } = typeof statement === "string" ? own(statement) : (statement as Statement);
  const answer = Promise.withResolvers<QueryResult>();
  // The driver forgets the statement of a connection that was destroyed.
  const abandon = () => setImmediate(answer.reject, new Error("the connection has ended"));
  client.stream.once("close", abandon);

  const command = /^\s*rollback\b/i.test(text) ? "ROLLBACK" : "";
  const callback: Callback = (error, rows, fields) =>
    error ? answer.reject(error) : answer.resolve({ command, rows, fields } as QueryResult);
  try {
    client[method](...parameters, callback);
  } catch (error) {
    answer.reject(error);
  }
  return answer.promise.finally(() => client.stream.off("close", abandon));
}

class MysqlBlockClient extends BlockClient {
  get config() {
    return this.source.formatter?.config.connectionConfig;
  }

  query(...parameters: unknown[]) {
    return this.#run("query", parameters);
  }

  execute(...parameters: unknown[]) {
    return this.#run("execute", parameters);
  }

  #run(method: Method, given: unknown[]): EventEmitter {
    const callback = given.find((each): each is Callback => typeof each === "function");
    if (!callback) throw new UsageError("a block cannot use streams or events of a query: give it a callback");
    const parameters = given.filter((each) => each !== callback && each !== undefined);
    const statement: Statement = { text: Object(given[0]).sql ?? given[0], method, parameters };

    // Call the callback from a promise, so that it runs in its caller's async scope.
    this.send(statement).then(({ rows, fields }) => callback(null, rows, fields), callback);
    return new EventEmitter();
  }

  beginTransaction = (callback: Callback) => this.query("START TRANSACTION", callback);
  commit = (callback: Callback) => this.query("COMMIT", callback);
  rollback = (callback: Callback) => this.query("ROLLBACK", callback);
  ping = (callback: Callback) => this.query("DO 0", callback);
  destroy = () => this.release(true);
  escape = (...parameters: unknown[]) => this.source.formatter?.escape(...parameters);
  escapeId = (...parameters: unknown[]) => this.source.formatter?.escapeId(...parameters);
  format = (...parameters: unknown[]) => this.source.formatter?.format(...parameters);

  /** Inside `try`, a bundler does not insist on the driver. */
  promise(): unknown {
    try {
      return require("mysql2").PoolConnection.prototype.promise.call(this);
    } catch (cause) {
      throw new UsageError("mysql2 cannot be loaded: take the connection from a pool with promises", { cause });
    }
  }

  prepare(): never {
    throw new UsageError("a block cannot keep a prepared statement: use execute");
  }

  protected override withoutResult(command: string): QueryResult {
    return { command, rows: { affectedRows: 0, insertId: 0, warningStatus: 0 } } as unknown as QueryResult;
  }
}

export const mysql: Dialect = {
  isPostgres: false,
  send,
  // After its own timeout, the driver has only stopped waiting for the statement.
  survives: async (client: MysqlConnection, error) =>
    Object(error).code !== "PROTOCOL_SEQUENCE_TIMEOUT" && Boolean(await send(client, "DO 0").catch(sqlState)),
  status: () => undefined,
  isInTransaction: async (client: MysqlConnection) =>
    Boolean(Object((await send(client, "DO 0")).rows).serverStatus & IN_TRANSACTION),
  call(name, values) {
    // The gateway sees no parameters at MySQL.
    if (!values.every((value) => PLAIN_TEXT.test(value))) {
      throw new UsageError("a receipt or a service's pactum-enlisted is invalid");
    }
    return own(`SELECT pactum.${name}(${values.map((value) => `'${value}'`)})`);
  },
  begin({ isolation, readOnly }, isAtGateway) {
    const modes = [isolation && `ISOLATION LEVEL ${isolation}`, readOnly && "READ ONLY"].filter(Boolean);
    return [...(modes.length ? [`SET TRANSACTION ${modes}`] : []), ...(isAtGateway ? [] : ["START TRANSACTION"])];
  },
  end: (how, isAtGateway) => (isAtGateway ? `SELECT pactum.${how}()` : how.replace("_", "")),
  newClient: (owner, source, isHeld) => new MysqlBlockClient(owner, source, isHeld),
};
