// Sequelize has a pool of its own, so it cannot use `wrapPool`.

import type { ClientBase } from "pg";
import { BlockClient } from "./block-client";
import { type Database, databases } from "./database";
import { UsageError } from "./errors";
import { currentBlock } from "./scope";
import { testing } from "./testing";

/** The part of Sequelize's connection manager that is used here. */
interface Manager {
  config: { pool: { max?: number; acquire?: number } };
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
  if (sequelize.getDialect() !== "postgres") {
    if (testing.isWithoutGateway) return sequelize;
    throw new UsageError("wrapSequelize needs the dialect postgres: in tests, call withoutGateway() first");
  }

  const manager = sequelize.connectionManager as Manager;
  const { getConnection, releaseConnection, destroyConnection, close } = manager;
  const database: Database = {
    limits: () => ({ size: manager.config.pool.max, waitMs: manager.config.pool.acquire }),
    async acquire() {
      const client = (await getConnection.call(manager)) as ClientBase;
      return {
        client,
        release: (mustClose) => (mustClose ? destroyConnection : releaseConnection).call(manager, client),
      };
    },
  };

  manager.getConnection = async (options) => {
    const block = currentBlock();
    return block ? new BlockClient(block, database) : getConnection.call(manager, options);
  };
  manager.releaseConnection = (client) => client instanceof BlockClient || releaseConnection.call(manager, client);
  manager.destroyConnection = (client) => client instanceof BlockClient || destroyConnection.call(manager, client);
  manager.close = () => {
    databases.delete(sequelize);
    return close.call(manager);
  };

  avoidTemporaryFunctions(sequelize.getQueryInterface() as Inserter);
  databases.set(sequelize, database);
  return sequelize;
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
    return block.nest(() => insert(row, table, values, { ...options, exception: false }));
  };
}
