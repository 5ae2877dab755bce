// What differs between node-postgres with PostgreSQL, and mysql2 with MySQL or MariaDB.

import type { EventEmitter } from "node:events";
import type { QueryConfig, QueryResult } from "pg";
import type { Block } from "./block";
import type { BlockClient } from "./block-client";
import type { Database } from "./database";

/** The options of BEGIN. */
export interface Mode {
  isolation: string | undefined;
  readOnly: boolean | undefined;
}

export type Call = "enter" | "turn" | "finish" | "outcome" | "catch_up";

/** A driver's connection. */
export type Client = EventEmitter;

export interface Dialect {
  readonly isPostgres: boolean;
  send(client: Client, statement: string | QueryConfig, values?: unknown[]): Promise<QueryResult>;
  /** Whether the connection still works after this error of a statement. */
  survives(client: Client, error: unknown): Promise<boolean>;
  /** The transaction status, if the driver knows it: "I" outside of a transaction, "T" inside, "E" inside a failed one. */
  status(client: Client): string | undefined;
  isInTransaction(client: Client): Promise<boolean>;
  /** The statement for a call of the gateway. Its result has one value. */
  call(name: Call, values: string[]): QueryConfig;
  /** The statements before `pactum.enter`, or those that begin a transaction without a gateway. */
  begin(mode: Mode, isAtGateway: boolean): string[];
  end(how: "commit" | "roll_back", isAtGateway: boolean): string;
  /** `isHeld` is false for the client of a single `pool.query`. */
  newClient(owner: Block, source: Database, isHeld?: boolean): BlockClient;
}
