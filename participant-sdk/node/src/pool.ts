import type { Pool } from "pg";
import { BlockClient } from "./block-client";
import { type Database, databases, listenForErrors } from "./database";
import { ignore, UsageError } from "./errors";
import { overlay } from "./overlay";
import { currentBlock, refuseInBlock } from "./scope";
import { shared } from "./shared";
import { SPARE } from "./spares";

/**
 * The wrapper of each pool. A pool is wrapped only once, as two wrappers would open two local transactions in one
 * database.
 */
const wrappers = shared("wrappers", new WeakMap<Pool, Pool>());

const NO_MYSQL =
  "pactum-pg works only with PostgreSQL: MySQL and MariaDB take part from Spring, SQLAlchemy, Go or Rust";

/**
 * Wraps a pool, so that its statements inside `transaction()` or `join()` run in that transaction. Other statements run as
 * before.
 */
export function wrapPool(pool: Pool): Pool {
  const known = wrappers.get(pool);
  if (known) return known;
  if ("getConnection" in pool && !("connect" in pool)) throw new UsageError(NO_MYSQL);

  const lease = (from: Pool) => from.connect().then((client) => ({ client, release: client.release }));
  const database: Database = {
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
      const target = block ? new BlockClient(block, database, false) : pool;
      return Reflect.apply(target.query, target, parameters);
    },

    connect(callback?: (error: unknown, client: unknown, release: () => void) => void) {
      const block = currentBlock();
      const taken = block ? Promise.resolve(new BlockClient(block, database)) : connectOutside(pool);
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
  wrappers.set(pool, wrapper).set(wrapper, wrapper);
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

/** Wraps the module `pg`, for a library such as TypeORM that makes its pools itself. Each new pool is then wrapped. */
export function wrapDriver<D extends { Pool: typeof Pool }>(driver: D): D {
  if ("createPool" in driver) throw new UsageError(NO_MYSQL);
  const wrapping = new Proxy(driver.Pool, { construct: (type, [config]) => wrapPool(new type(config)) });
  return { ...driver, Pool: wrapping };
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
