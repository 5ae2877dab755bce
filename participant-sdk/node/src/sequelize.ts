// Sequelize has a pool of its own, so it cannot use `wrapPool`.

import { BlockClient } from "./block-client";
import { type Database, databases } from "./database";
import type { Client, Dialect } from "./dialect";
import { UsageError } from "./errors";
import { holdSequelizeHooks } from "./library-hooks";
import { mysql } from "./mysql";
import { postgres } from "./postgres";
import { currentBlock } from "./scope";
import { SPARE } from "./spares";
import { testing } from "./testing";

const DIALECTS: Record<string, Dialect> = { postgres, mysql };

interface Usage {
  using: number;
  waiting: number;
  maxSize: number;
}

/** The part of Sequelize's connection manager that is used here. It is private, so `wrapSequelize` checks it. */
interface Manager {
  config: { pool: { acquire?: number } };
  /** With replicas, `write` is the primary's pool. */
  pool: Usage & { write?: Usage };
  initPools(): void;
  getConnection(options?: object): Promise<unknown>;
  releaseConnection(connection: unknown): unknown;
  destroyConnection(connection: unknown): unknown;
  close(): unknown;
}

interface Sequelize {
  connectionManager: object;
  getDialect(): string;
  getQueryInterface(): object;
}

interface Inserter {
  insert(row: unknown, table: unknown, values: unknown, options?: { exception?: boolean }): Promise<unknown>;
}

/** Makes the queries of a Sequelize instance belong to the surrounding block. Returns that instance. */
export function wrapSequelize<S extends Sequelize>(sequelize: S): S {
  if (databases.has(sequelize)) return sequelize;
  const dialect = DIALECTS[sequelize.getDialect()];
  if (!dialect) {
    if (testing.isWithoutGateway) return sequelize;
    throw new UsageError(
      "wrapSequelize needs the dialect postgres, or mysql also for MariaDB: in tests, call withoutGateway() first",
    );
  }

  const manager = sequelize.connectionManager as Manager;
  const inserter = sequelize.getQueryInterface() as Inserter;
  const { getConnection, releaseConnection, destroyConnection, close, initPools } = manager ?? {};
  if (![getConnection, releaseConnection, destroyConnection, close, initPools, inserter.insert].every(Boolean)) {
    throw new UsageError("wrapSequelize does not support this version of Sequelize: use Sequelize 6");
  }

  const lease = async (from: Manager) => {
    const client = (await getConnection.call(from)) as Client;
    return { client, release: (isBad: boolean) => (isBad ? destroyConnection : releaseConnection).call(from, client) };
  };
  const database: Database = {
    dialect,
    limits: () => ({ waitMs: manager.config.pool.acquire }),
    acquire: () => lease(manager),
    isFull() {
      const { using, waiting, maxSize } = manager.pool.write ?? manager.pool;
      return using + waiting >= maxSize;
    },
    newSpare() {
      const spare = newSpare(manager);
      return { acquire: () => lease(spare), close: async () => close.call(spare) };
    },
  };

  manager.getConnection = async (options) => {
    const block = currentBlock();
    return block ? dialect.newClient(block, database) : getConnection.call(manager, options);
  };
  manager.releaseConnection = (client) =>
    client instanceof BlockClient ? client.release() : releaseConnection.call(manager, client);
  manager.destroyConnection = (client) => client instanceof BlockClient || destroyConnection.call(manager, client);
  manager.close = () => {
    databases.delete(sequelize);
    return close.call(manager);
  };

  if (dialect.isPostgres) avoidTemporaryFunctions(inserter);
  holdSequelizeHooks(Object(sequelize.constructor).Transaction.prototype);
  databases.set(sequelize, database);
  return sequelize;
}

/** Returns a manager that has a pool of its own, and shares the settings and hooks. */
function newSpare(manager: Manager): Manager {
  const pool = { ...manager.config.pool, ...SPARE };
  const spare: Manager = Object.assign(Object.create(manager), { config: { ...manager.config, pool } });
  spare.initPools();
  return spare;
}

/**
 * `findOrCreate` survives a duplicate key by inserting in a temporary function, after which PostgreSQL cannot prepare
 * the transaction. A savepoint has the same effect.
 */
function avoidTemporaryFunctions(inserter: Inserter): void {
  const insert = inserter.insert.bind(inserter);
  inserter.insert = (row, table, values, options) => {
    const block = currentBlock();
    if (!block || !options?.exception) return insert(row, table, values, options);
    return block.nest(() => insert(row, table, values, { ...options, exception: false }), { isSavepoint: true });
  };
}
