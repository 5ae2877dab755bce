import type { Pool } from "pg";
import { type Database, databases, listenForErrors } from "./database";
import { ignore, UsageError } from "./errors";
import { type MysqlPool, wrapMysqlPool } from "./mysql-pool";
import { overlay } from "./overlay";
import { postgres } from "./postgres";
import { currentBlock, refuseInBlock } from "./scope";
import { shared } from "./shared";
import { SPARE } from "./spares";

/**
 * The wrapper of each pool. A pool is wrapped only once, as two wrappers would open two local transactions in one
 * database.
 */
const wrappers = shared("wrappers", new WeakMap<object, object>());

/**
 * Wraps a pool of pg or mysql2, so that its statements inside `transaction()` or `join()` run in that transaction. Other statements run as
 * before.
 */
export function wrapPool<P extends Pool | { getConnection: unknown }>(pool: P): P {
  const wrapper = wrappers.get(pool) ?? wrap(pool);
  wrappers.set(pool, wrapper).set(wrapper, wrapper);
  return wrapper as P;
}

function wrap(pool: object): object {
  if (!("getConnection" in pool) || "connect" in pool) return wrapPostgresPool(pool as Pool);
  // A pool of mysql2 with promises has one with callbacks inside.
  if ("pool" in pool) return wrapPool(pool.pool as MysqlPool).promise();
  if (!("_allConnections" in pool))
    throw new UsageError("wrapPool needs a pool of pg or mysql2, and no cluster of pools");
  return wrapMysqlPool(pool as MysqlPool);
}

function wrapPostgresPool(pool: Pool): Pool {
  const lease = (from: Pool) => from.connect().then((client) => ({ client, release: client.release }));
  const database: Database = {
    dialect: postgres,
    limits: () => ({ waitMs: pool.options?.connectionTimeoutMillis }),
    acquire: () => lease(pool),
    hearsOfRelease: () => pool.listenerCount("release") > 0,
    isFull: () => pool.waitingCount + pool.totalCount - pool.idleCount >= pool.options?.max,
    newSpare() {
      const spare = newSpare(pool);
      return { acquire: () => lease(spare), close: () => spare.end() };
    },
  };

  const wrapper = overlay(pool, {
    query(...parameters: unknown[]) {
      const block = currentBlock();
      const target = block ? postgres.newClient(block, database, false) : pool;
      return Reflect.apply(Reflect.get(target, "query"), target, parameters);
    },

    connect(callback?: (error: unknown, client: unknown, release: () => void) => void) {
      const block = currentBlock();
      const taken = block ? Promise.resolve(postgres.newClient(block, database)) : connectOutside(pool);
      if (!callback) return taken;

      taken.then(
        (client) => callback(undefined, client, client.release),
        (error) => callback(error, undefined, ignore),
      );
      return undefined;
    },

    end(...parameters: unknown[]) {
      databases.delete(wrapper);
      return Reflect.apply(pool.end, pool, parameters);
    },
  });

  // A gateway closes idle connections whenever it is redeployed. The pool then drops them and emits an `error` event,
  // which would end the process if it had no listener.
  pool.on("error", ignore);
  databases.set(wrapper, database);
  return wrapper;
}

function newSpare(pool: Pool): Pool {
  // The password is hidden from the spread.
  const options = { ...pool.options, password: pool.options.password, ...SPARE };
  const spare: Pool = Reflect.construct(pool.constructor, [options]);
  // The application's listeners may set up each connection, for example with a search_path.
  spare.emit = pool.emit.bind(pool);
  return spare;
}

/** Wraps the module `pg` or `mysql2`, for a library such as TypeORM that makes its pools itself. Each new pool is then wrapped. */
export function wrapDriver<D extends { Pool: typeof Pool } | { createPool: unknown }>(driver: D): D {
  const { createPool, Pool: type } = Object(driver);
  if (createPool) return { ...driver, createPool: (config: unknown) => wrapPool(createPool(config)) };
  return { ...driver, Pool: new Proxy(type, { construct: (_, [config]) => wrapPool(new type(config)) }) };
}

async function connectOutside(pool: Pool) {
  const client = await pool.connect();
  listenForErrors(client);

  return overlay(client, {
    query(...parameters: unknown[]) {
      refuseInBlock();
      return Reflect.apply(client.query, client, parameters);
    },
  });
}
