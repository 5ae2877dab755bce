// Sends one statement on a real connection of mysql2.

import type { EventEmitter } from "node:events";
import type { QueryConfig, QueryResult } from "pg";
import { UsageError } from "./errors";
import { asksForCount } from "./statements";

export type Callback = (error: unknown, rows?: unknown, fields?: unknown) => void;
export type Method = "query" | "execute";

/** The part of a connection of mysql2 that is used here. Its promises are only a layer above these callbacks. */
export interface MysqlConnection extends EventEmitter, Record<Method, (...parameters: unknown[]) => EventEmitter> {
  stream: EventEmitter;
  release(): void;
  destroy(): void;
}

/** What the application takes for a connection of its own. Several of them can share a real one. */
export interface Session {
  isInUse(): boolean;
  /** Its `LAST_INSERT_ID()`, while others use the real connection. */
  lastInsertId?: string | undefined;
}

/** A statement, with the method and the parameters that the driver gets for it. */
export interface Statement extends QueryConfig {
  method: Method;
  parameters: unknown[];
  session?: Session;
  /** If this is set, the driver's events are collected here, instead of a result. */
  events?: [name: string, ...values: unknown[]][] | undefined;
}

/** The session that has used each real connection last. */
const lastSessions = new WeakMap<MysqlConnection, Session>();

/** A statement of this package, whose rows must not depend on the options of the application's pool. */
export function own(text: string): Statement {
  const typeCast = (field: { string(): unknown }) => field.string();
  return { text, method: "query", parameters: [{ sql: text, rowsAsArray: false, nestTables: false, typeCast }] };
}

export async function send(client: MysqlConnection, given: string | QueryConfig): Promise<QueryResult> {
  const statement = typeof given === "string" ? own(given) : (given as Statement);
  const { session } = statement;
  if (session && session !== lastSessions.get(client)) await switchTo(session, client, statement.text);
  return run(client, statement);
}

async function switchTo(session: Session, client: MysqlConnection, text: string): Promise<void> {
  if (session.lastInsertId !== undefined && asksForCount(text)) {
    throw new UsageError("other work of the block has replaced this count: put both statements into a nested block");
  }
  const last = lastSessions.get(client);
  if (last?.isInUse()) last.lastInsertId = (await run(client, own("SELECT LAST_INSERT_ID() AS id"))).rows[0].id;
  if (session.lastInsertId !== undefined) await run(client, own(`DO LAST_INSERT_ID(${session.lastInsertId})`));
  lastSessions.set(client, session);
}

function run(client: MysqlConnection, { text, method, parameters, events }: Statement): Promise<QueryResult> {
  const answer = Promise.withResolvers<QueryResult>();
  // The driver forgets the statement of a connection that was destroyed.
  const abandon = () => setImmediate(answer.reject, new Error("the connection has ended"));
  client.stream.once("close", abandon);

  const command = /^\s*rollback\b/i.test(text) ? "ROLLBACK" : "";
  const callback: Callback = (error, rows, fields) =>
    error ? answer.reject(error) : answer.resolve({ command, rows, fields } as QueryResult);
  try {
    if (events) {
      const running = client[method](...parameters);
      running.on("error", callback).on("end", () => callback(null));
      for (const name of ["fields", "result"]) running.on(name, (...values) => events.push([name, ...values]));
    } else {
      client[method](...parameters, callback);
    }
  } catch (error) {
    answer.reject(error);
  }
  return answer.promise.finally(() => client.stream.off("close", abandon));
}
