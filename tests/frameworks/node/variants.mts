// The database operations of the Node.js test service (driver.mts), implemented for Knex, Drizzle and node-postgres. A
// `Store` gives access to one database through one of these libraries.

import { readFileSync } from "node:fs";
import { sql } from "drizzle-orm";
import { drizzle, type NodePgDatabase } from "drizzle-orm/node-postgres";
import { integer, pgTable, serial } from "drizzle-orm/pg-core";
import knex, { type Knex } from "knex";
import { transaction, wrapDrizzle, wrapPool } from "pactum-pg";
import pg from "pg";
import { openMysqlStore } from "./mysql-variants.mjs";

export interface Store {
  handle: object;
  /** Runs the work on one connection of the pool. */
  connection(work: (inner: Store) => Promise<void>): Promise<void>;
  write(n: number): PromiseLike<unknown>;
  sql(text: string): PromiseLike<unknown>;
  /** Runs the work in a transaction that it makes a branch by hand. The default is `transaction`. */
  byHand?<T>(work: (inner: Store) => Promise<T>): Promise<T>;
  call(name: string, argument: string): Promise<string>;
  transaction<T>(work: (inner: Store) => Promise<T>, isInBlock?: boolean, readOnly?: boolean): Promise<T>;
}

export const notes = pgTable("notes", { id: serial().primaryKey(), n: integer() });

export function settings(database: string) {
  const ssl = !process.env.WITHOUT_GATEWAY && { ca: readFileSync(`${process.env.CERTIFICATE}`, "utf8") };
  return { host: "127.0.0.1", port: Number(process.env.GATEWAY_PORT), user: "me", password: "secret", database, ssl };
}

export function openStore(variant: string, database: string, max: number, usesPackage: boolean): Store {
  if (process.env[`MYSQL_PORT_${database}`]) return openMysqlStore(variant, database, max, usesPackage);
  const connection = settings(database);
  const pool = new pg.Pool({ ...connection, max });
  // Without the package, a closed idle connection would end the process.
  if (!usesPackage) pool.on("error", () => {});
  const used = usesPackage ? wrapPool(pool) : pool;
  if (variant === "knex") return knexStore(used, knex({ client: "pg", connectionPool: used }));
  if (variant === "drizzle") return drizzleStore(used, usesPackage ? wrapDrizzle(drizzle(used)) : drizzle(used));
  return pgStore(used);
}

/** In a block, a nested block surrounds each transaction of Knex, so that its rollback covers the other databases too. */
function knexStore(pool: pg.Pool, db: Knex): Store {
  return {
    connection: pgStore(pool).connection,
    handle: db,
    write: (n) => db("notes").insert({ n }),
    sql: (text) => db.raw(text),
    call: async (name, argument) => (await db.raw(`SELECT pactum.${name}(?) AS a`, [argument])).rows[0].a,
    transaction(work, isInBlock, readOnly) {
      const run = () => db.transaction((trx) => work(knexStore(pool, trx)), { readOnly });
      return isInBlock ? transaction(run) : run();
    },
  };
}

function drizzleStore(pool: pg.Pool, db: NodePgDatabase): Store {
  return {
    connection: pgStore(pool).connection,
    handle: db,
    write: (n) => db.insert(notes).values({ n }),
    sql: (text) => db.execute(text),
    call: async (name, argument) =>
      `${(await db.execute(sql`SELECT pactum.${sql.raw(name)}(${argument}) AS a`)).rows[0]?.a}`,
    transaction: (work, _, readOnly) =>
      db.transaction((tx) => work(drizzleStore(pool, tx)), readOnly ? { accessMode: "read only" } : undefined),
  };
}

function pgStore(pool: pg.Pool, db: pg.Pool | pg.PoolClient = pool): Store {
  return {
    async connection(work) {
      const client = await pool.connect();
      return work(pgStore(pool, client)).finally(client.release);
    },
    handle: pool,
    write: (n) => db.query("INSERT INTO notes (n) VALUES ($1)", [n]),
    sql: (text) => db.query(text),
    call: async (name, argument) => (await db.query(`SELECT pactum.${name}($1) AS a`, [argument])).rows[0].a,

    async transaction(work, isInBlock, readOnly) {
      const client = await pool.connect();
      // node-postgres has no nested transactions, so inside a Pactum transaction, nest with Pactum's `transaction`.
      if (isInBlock) return transaction(() => work(pgStore(pool, client)));

      try {
        await client.query(readOnly ? "BEGIN READ ONLY" : "BEGIN");
        const result = await work(pgStore(pool, client));
        await client.query("COMMIT");
        return result;
      } catch (error) {
        await client.query("ROLLBACK");
        throw error;
      } finally {
        client.release();
      }
    },
  };
}
