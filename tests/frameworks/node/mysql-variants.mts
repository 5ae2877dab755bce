// The stores of variants.mts for a database that is in MySQL or MariaDB. The variant `pg` uses mysql2 itself there.

import { readFileSync } from "node:fs";
import { int, type MySqlTransactionConfig, mysqlTable } from "drizzle-orm/mysql-core";
import { drizzle, type MySql2Database } from "drizzle-orm/mysql2";
import knex, { type Knex } from "knex";
import mysql from "mysql2/promise";
import { transaction, wrapDrizzle, wrapPool } from "pactum-pg";
import type { Store } from "./variants.mjs";

const notes = mysqlTable("notes", { n: int() });
const READ_ONLY = { accessMode: "read only" } as MySqlTransactionConfig;

export function mysqlSettings(database: string) {
  const port = Number(process.env[`MYSQL_PORT_${database}`]);
  const tls = process.env.MYSQL_TLS ? { ssl: { ca: readFileSync(`${process.env.CERTIFICATE}`, "utf8") } } : {};
  return { host: "127.0.0.1", port, user: "me", password: "secret", database, ...tls };
}

export function openMysqlStore(
  variant: string,
  database: string,
  connectionLimit: number,
  usesPackage: boolean,
): Store {
  const plain = mysql.createPool({ ...mysqlSettings(database), connectionLimit });
  const pool = usesPackage ? wrapPool(plain) : plain;
  if (variant === "knex") return knexStore(pool, knex({ client: "mysql2", connectionPool: pool }));
  if (variant === "drizzle") return drizzleStore(pool, usesPackage ? wrapDrizzle(drizzle(pool)) : drizzle(pool));
  return driverStore(pool);
}

function knexStore(pool: mysql.Pool, db: Knex): Store {
  return {
    ...driverStore(pool),
    handle: db,
    write: (n) => db("notes").insert({ n }),
    sql: (text) => db.raw(text),
    transaction(work, isInBlock, readOnly) {
      const run = () => db.transaction((trx) => work(knexStore(pool, trx)), { readOnly });
      return isInBlock ? transaction(run) : run();
    },
  };
}

function drizzleStore(pool: mysql.Pool, db: MySql2Database): Store {
  return {
    ...driverStore(pool),
    handle: db,
    write: (n) => db.insert(notes).values({ n }),
    sql: (text) => db.execute(text),
    transaction: (work, _, readOnly) =>
      db.transaction((tx) => work(drizzleStore(pool, tx)), readOnly ? READ_ONLY : undefined),
  };
}

function driverStore(pool: mysql.Pool, db: mysql.Pool | mysql.PoolConnection = pool): Store {
  async function between<T>([begin, commit, rollback]: string[], work: (inner: Store) => Promise<T>): Promise<T> {
    const connection = await pool.getConnection();
    try {
      if (begin) await connection.query(begin);
      const result = await work(driverStore(pool, connection));
      if (commit) await connection.query(commit);
      return result;
    } catch (error) {
      if (rollback) await connection.query(rollback);
      throw error;
    } finally {
      connection.release();
    }
  }

  return {
    handle: pool,
    connection: (work) => between([], work),
    write: (n) => db.execute("INSERT INTO notes (n) VALUES (?)", [n]),
    sql: (text) => db.query(text),
    call: async (name, argument) => `${Object((await db.query(`SELECT pactum.${name}(?)`, [argument]))[0])[0][name]}`,
    byHand: (work) => between(["", "SELECT pactum.commit()", "SELECT pactum.roll_back()"], work),
    transaction: (work, isInBlock, readOnly) =>
      isInBlock
        ? transaction(() => between([], work))
        : between([`START TRANSACTION${readOnly ? " READ ONLY" : ""}`, "COMMIT", "ROLLBACK"], work),
  };
}
