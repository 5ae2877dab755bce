// Notices the statements that a block sends through a pool that was not wrapped. They would commit alone. A library
// can make its pool in private, so the check is in the driver's own classes.

import { EventEmitter } from "node:events";
import type { Client, Pool } from "pg";
import * as driver from "pg";
import { ignore, UsageError } from "./errors";
import { controlOf } from "./library-transaction";
import { currentBlock, scopes } from "./scope";
import { shared } from "./shared";

const DRIVER_PATH = /[\\/]pg[\\/]lib[\\/]index\.js$/;
const MYSQL_PATH = /[\\/]mysql2[\\/]lib[\\/]base[\\/](connection|pool)\.js$/;

const watchedDrivers = shared("watchedDrivers", new WeakSet<object>());
const independentClients = shared("independentClients", new WeakSet<object>());
/** The block, if any, in which a client has connected by itself. */
const openedIn = new WeakMap<object, unknown>();

/** Declares that a pool takes no part in blocks, such as that of a replica or of a session store. Returns the pool. */
export function independent<P extends Pool | { getConnection: unknown }>(pool: P): P {
  return Object(pool).on("acquire", (client: object) => independentClients.add(client));
}

/** Watches our copy of the driver, and all others that are loaded by now. pg-promise brings its own, for example. */
export function watchDriver(): void {
  watch(driver);
  for (const [path, loaded] of Object.entries(require.cache ?? {})) {
    if (DRIVER_PATH.test(path)) watch(Object(loaded?.exports));
    if (MYSQL_PATH.test(path)) watchMysql(Object(loaded?.exports.prototype));
  }
}

function watch({ Client, Pool }: typeof driver): void {
  // A test may have replaced the driver with a mock.
  if (!Client?.prototype?.query || !Pool?.prototype?.connect || watchedDrivers.has(Client)) return;
  watchedDrivers.add(Client);
  connectOutsideOfBlocks(Client.prototype);
  connectOutsideOfBlocks(Pool.prototype);

  const { query } = Client.prototype;
  Reflect.set(Client.prototype, "query", function (this: Client, ...parameters: unknown[]) {
    if (independentClients.has(this)) return Reflect.apply(query, this, parameters.map(keepScope));

    const refusal = refusalOf(this.database, Object(parameters[0]).text ?? parameters[0]);
    if (!refusal) return Reflect.apply(query, this, parameters);
    // A library forgets a new connection whose setup has failed, so it would stay open.
    if (openedIn.get(this) === currentBlock()) this.end().catch(ignore);

    const { submit, callback = parameters.find((each) => typeof each === "function") } = Object(parameters[0]);
    if (submit) throw refusal;
    return callback ? process.nextTick(callback, refusal) : Promise.reject(refusal);
  });
}

/** Watches the class of the connections of mysql2, or that of its pools. */
function watchMysql(prototype: Record<string, (...parameters: unknown[]) => unknown>): void {
  if (watchedDrivers.has(prototype)) return;
  watchedDrivers.add(prototype);
  const isPool = "getConnection" in prototype;
  if (isPool) connectOutsideOfBlocks(prototype, "getConnection");
  else watchCommands(prototype);

  for (const [name, run] of Object.entries({ query: prototype.query, execute: prototype.execute })) {
    prototype[name] = function (this: { config: { database?: string }; destroy(): void }, ...parameters: unknown[]) {
      const { sql = parameters[0], onResult = parameters.find((each) => typeof each === "function") } = Object(
        parameters[0],
      );
      const refusal = !isPool && !independentClients.has(this) && refusalOf(this.config.database, sql);
      if (!refusal) return run?.apply(this, parameters.map(keepScope));
      if (openedIn.get(this) === currentBlock()) this.destroy();
      return fail(refusal, onResult);
    };
  }
}

/** Everything that a connection of mysql2 sends is a command, also a statement that was prepared earlier. */
function watchCommands(prototype: Record<string, (...parameters: unknown[]) => unknown>): void {
  const { addCommand } = prototype;
  prototype.addCommand = function (this: { threadId?: number; config: { database?: string } }, given) {
    const block = currentBlock();
    // The first command of a connection is its login, which has no id yet.
    if (!this.threadId && !openedIn.has(this)) openedIn.set(this, block);
    if (!block || !this.threadId) return addCommand?.call(this, given);

    const command = Object(given);
    const { statement, onResult } = command;
    const refusal = statement && !independentClients.has(this) && refusalOf(this.config.database, statement.query);
    if (refusal) return fail(refusal, onResult);
    Object.assign(command, { onResult: keepScope(onResult), emit: keepScope(command.emit.bind(command)) });
    return addCommand?.call(this, command);
  };
}

/** Returns a command of mysql2 that fails. A pool takes its connection back at the event. */
function fail(refusal: unknown, onResult: ((error: unknown) => void) | undefined): EventEmitter {
  if (!onResult) throw refusal;
  const command = new EventEmitter();
  process.nextTick(() => [onResult(refusal), command.emit("end")]);
  return command;
}

function refusalOf(database: string | undefined, text: unknown): unknown {
  const block = currentBlock();
  // The end of a transaction is let through, since a refusal would return an open transaction to its pool.
  if (!block?.isOpen || controlOf(text)) return;
  const problem =
    `a statement in the database "${database}" is no part of the block, and would commit alone: ` +
    "wrap its pool as the README of pactum-pg shows, or use independent(pool) or outside()";
  return block.transaction.doom(new UsageError(problem));
}

/**
 * A socket keeps the async scope in which it was opened, and a pool serves a waiting caller in the scope of the one
 * that has released a connection. Neither may make a statement look as if it came from another request's block.
 */
function connectOutsideOfBlocks(prototype: object, name = "connect"): void {
  const connect = Reflect.get(prototype, name);
  Reflect.set(prototype, name, function (this: object, callback?: (...results: unknown[]) => void) {
    openedIn.set(this, currentBlock());
    const parameters = callback ? [keepScope(callback)] : [];
    return scopes.run({}, () => Reflect.apply(connect, this, parameters));
  });
}

/** Makes a callback run in the current async scope. The driver would run it in that of its socket. */
function keepScope(parameter: unknown): unknown {
  if (typeof parameter !== "function") return parameter;
  const scope = scopes.getStore() ?? {};
  return (...results: unknown[]) => scopes.run(scope, () => parameter(...results));
}
