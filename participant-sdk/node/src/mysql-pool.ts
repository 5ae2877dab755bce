import { type Database, databases, type Lease } from "./database";
import { mysql } from "./mysql";
import type { Callback, MysqlConnection } from "./mysql-statement";
import { overlay } from "./overlay";
import { currentBlock } from "./scope";

/** The part of a pool of mysql2 that is used here. The lists are private, and tell whether it is full. */
export interface MysqlPool {
  config: { connectionConfig: object; connectionLimit: number };
  _allConnections: { length: number };
  _freeConnections: { length: number };
  getConnection(callback: (error: unknown, connection: MysqlConnection) => void): void;
  end(callback?: Callback): void;
  emit(...parameters: unknown[]): boolean;
  once(event: string, listener: (connection: MysqlConnection) => void): void;
  listenerCount(event: string): number;
  promise(): object;
}

/** Wraps a pool with callbacks. Its `promise()` then gives one with promises that is wrapped too. */
export function wrapMysqlPool(pool: MysqlPool): MysqlPool {
  const database: Database = {
    dialect: mysql,
    limits: () => ({ waitMs: undefined }),
    acquire: () => lease(pool),
    hearsOfRelease: () => pool.listenerCount("release") > 0,
    isFull: () =>
      pool._freeConnections.length === 0 && pool._allConnections.length >= (pool.config.connectionLimit || Infinity),
    newSpare() {
      const spare = newSpare(pool);
      return { acquire: () => lease(spare), close: () => new Promise((done) => spare.end(done)) };
    },
  };
  const statement =
    (method: string) =>
    (...parameters: unknown[]) => {
      const block = currentBlock();
      const target = block ? mysql.newClient(block, database, false) : pool;
      return Reflect.apply(Reflect.get(target, method), target, parameters);
    };

  const wrapper = overlay(pool, {
    query: statement("query"),
    execute: statement("execute"),

    getConnection(callback: Callback) {
      const block = currentBlock();
      if (!block) return pool.getConnection(callback);
      if (database.sample) return process.nextTick(callback, null, mysql.newClient(block, database));
      lease(pool).then(({ release }) => {
        release(false);
        callback(null, mysql.newClient(block, database));
      }, callback);
    },

    releaseConnection: (connection: MysqlConnection) => connection.release(),

    end(callback?: Callback) {
      databases.delete(wrapper);
      pool.end(callback);
    },
  });
  pool.once("acquire", (sample) => Object.assign(database, { sample }));
  databases.set(wrapper, database);
  return wrapper;
}

function lease(pool: MysqlPool): Promise<Lease> {
  return new Promise((resolve, reject) =>
    pool.getConnection((error, client) =>
      error ? reject(error) : resolve({ client, release: (isBad) => (isBad ? client.destroy() : client.release()) }),
    ),
  );
}

function newSpare(pool: MysqlPool): MysqlPool {
  // The password is hidden from a spread.
  const copy = (from: object) => Object.create(Object.getPrototypeOf(from), Object.getOwnPropertyDescriptors(from));
  const connectionConfig = copy(pool.config.connectionConfig);
  const config = Object.assign(copy(pool.config), { connectionConfig, connectionLimit: 0 });
  const spare: MysqlPool = Reflect.construct(pool.constructor, [{ config }]);
  // The application's listeners may set up each connection.
  spare.emit = pool.emit.bind(pool);
  return spare;
}
