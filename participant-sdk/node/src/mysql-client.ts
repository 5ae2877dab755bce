// The stand-in for a connection of mysql2 inside a block.

import { EventEmitter } from "node:events";
import { Readable } from "node:stream";
import type { QueryResult } from "pg";
import type { Block } from "./block";
import { BlockClient } from "./block-client";
import { UsageError } from "./errors";
import { type Callback, type Method, own, type Session, type Statement } from "./mysql-statement";
import { releasesNamedLock, setsForSession, takesNamedLock } from "./statements";
import { ISOLATION_LEVELS, type Isolation } from "./transaction";

const ASK_ISOLATION = own("SHOW SESSION VARIABLES WHERE Variable_name IN ('tx_isolation', 'transaction_isolation')");

/** What `query` returns. Without a callback, its events carry the result. */
class Command extends EventEmitter {
  readonly sql: string;

  constructor(sql: string) {
    super();
    this.sql = sql;
  }

  stream(options?: object): Readable {
    const stream = new Readable({ ...options, objectMode: true, read() {} });
    this.on("fields", (fields) => stream.emit("fields", fields));
    this.on("result", (row, index) => [stream.push(row), stream.emit("result", row, index)]);
    this.on("error", (error) => stream.destroy(error));
    this.on("end", () => stream.push(null));
    return stream;
  }
}

export class MysqlBlockClient extends BlockClient {
  readonly #session: Session = { isInUse: () => this.isHeld };
  /** The latest statement that has not ended. A caller may queue statements, and rely on their order. */
  #latest: Promise<unknown> | undefined;

  query(...parameters: unknown[]) {
    return this.#run("query", parameters);
  }

  execute(...parameters: unknown[]) {
    return this.#run("execute", parameters);
  }

  #run(method: Method, given: unknown[]): Command {
    const callback = given.find((each): each is Callback => typeof each === "function");
    const parameters = given.filter((each) => each !== callback && each !== undefined);
    const text = Object(given[0]).sql ?? given[0];
    const events: Statement["events"] = callback ? undefined : [];
    const command = new Command(text);

    const send = () => this.#send({ text, method, parameters, events, session: this.#session });
    const result = this.#latest?.then(send, send) ?? send();
    this.#latest = result;

    // Answer from a promise, so that the caller's code runs in its own async scope.
    const answer: Callback = (error, rows, fields) => {
      if (this.#latest === result) this.#latest = undefined;
      for (const event of events ?? []) command.emit(...event);
      if (callback) callback(error, rows, fields);
      else if (error && command.listenerCount("error") > 0) command.emit("error", error);
      else if (error) this.block.transaction.doom(error);
      command.emit("end");
    };
    result.then(({ rows, fields }) => answer(null, rows, fields), answer);
    return command;
  }

  /** A rollback undoes neither a named lock nor a setting, so a connection that may keep one is closed. */
  async #send(statement: Statement): Promise<QueryResult> {
    const { transaction } = this.block;
    const closeAtEnd = () => transaction.dirtyClients.add({ source: this.source });
    if (takesNamedLock(statement.text)) closeAtEnd();
    if (releasesNamedLock(statement.text)) {
      const problem = "a block cannot release a lock before its work is visible: the lock ends with the block";
      throw transaction.doom(new UsageError(`${problem}, so remove RELEASE_LOCK or hold the lock around the block`));
    }
    try {
      return await this.send(statement);
    } catch (error) {
      if (setsForSession(statement.text)) closeAtEnd();
      throw error;
    }
  }

  /** A lower level does not do under REPEATABLE READ, since the helper would read the block's older snapshot. */
  protected override async checkNextIsolation(block: Block, wanted: Isolation): Promise<void> {
    const asked = () => block.query(this.source, ASK_ISOLATION).then(({ rows }) => rows[0].Value);
    const level = block.transaction.options.isolation ?? (await asked()).toLowerCase().replace("-", " ");
    const isHigher = ISOLATION_LEVELS.indexOf(wanted) > ISOLATION_LEVELS.indexOf(level);
    if (isHigher || (level === "repeatable read" && wanted !== level)) {
      throw new UsageError(`the block's isolation level is "${level}": give the outermost block "${wanted}"`);
    }
  }

  protected override withoutResult(command: string): QueryResult {
    return { command, rows: { affectedRows: 0, insertId: 0, warningStatus: 0 } } as unknown as QueryResult;
  }

  beginTransaction = (callback?: Callback) => this.query("START TRANSACTION", callback);
  commit = (callback?: Callback) => this.query("COMMIT", callback);
  rollback = (callback?: Callback) => this.query("ROLLBACK", callback);
  ping = (callback?: Callback) => this.query("DO 0", callback);
  destroy = () => this.release(true);
  close = this.destroy;
  prepare = () => refuse("keep a prepared statement: use execute");
  reset = () => refuse("reset its connection");
  changeUser = () => refuse("change its user");

  // A real connection does the escaping, which depends on the server's mode. The layer of promises calls the last two.
  escape = this.#lent("escape");
  escapeId = this.#lent("escapeId");
  format = this.#lent("format");
  _sqlMode = this.#lent("_sqlMode");
  _resolveNamedPlaceholders = this.#lent("_resolveNamedPlaceholders");

  #lent(method: string) {
    return (...parameters: unknown[]) => Object(this.source.sample)[method](...parameters);
  }

  get config() {
    return Object(this.source.sample).config;
  }

  /** Inside `try`, a bundler does not insist on the driver. */
  promise(): unknown {
    try {
      return require("mysql2").PoolConnection.prototype.promise.call(this);
    } catch (cause) {
      throw new UsageError("mysql2 cannot be loaded: take the connection from a pool with promises", { cause });
    }
  }
}

function refuse(what: string): never {
  throw new UsageError(`a block cannot ${what}`);
}
