// Tests the Node.js package with the libraries that use mysql2. test_node.py runs this file, with `stock` in MySQL or
// MariaDB and `orders` in PostgreSQL.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, afterEach, test } from "node:test";
import mysql from "mysql2";
import { independent, transaction, withoutGateway, wrapDriver, wrapPool, wrapSequelize } from "pactum-pg";
import pg from "pg";
import { mysqlSettings } from "./mysql-variants.mjs";
import { settings } from "./variants.mjs";

const require = createRequire(import.meta.url);
type Untyped = ReturnType<typeof require>;
type Write = (n: number) => PromiseLike<unknown>;

interface Library {
  write: Write;
  transaction(work: (write: Write) => Promise<unknown>, isSerializable?: boolean): Promise<unknown>;
}

const closers: (() => unknown)[] = [];

function newPool(isWrapped = true, options: mysql.PoolOptions = {}) {
  const pool = mysql.createPool({ ...mysqlSettings("stock"), ...options });
  closers.push(() => pool.promise().end());
  return isWrapped ? wrapPool(pool) : pool;
}

/** Each gives `hook` to its library, if that has hooks. */
const libraries: Record<string, (isWrapped: boolean, hook?: () => unknown) => Promise<Library>> = {
  async mysql2(isWrapped) {
    const pool = newPool(isWrapped).promise();
    const writer = (on: Untyped) => (n: number) => on.execute("INSERT INTO notes (n) VALUES (?)", [n]);
    return {
      write: writer(pool),
      async transaction(work, isSerializable) {
        const connection = await pool.getConnection();
        try {
          if (isSerializable) await connection.query("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
          await connection.beginTransaction();
          await work(writer(connection));
          await connection.commit();
        } catch (error) {
          await connection.rollback().catch(ignore);
          throw error;
        } finally {
          connection.release();
        }
      },
    };
  },

  async Knex(isWrapped) {
    const db = require("knex")({ client: "mysql2", connectionPool: newPool(isWrapped) });
    const writer = (on: Untyped) => (n: number) => on("notes").insert({ n });
    return {
      write: writer(db),
      transaction: (work, isSerializable) =>
        db.transaction((trx: Untyped) => work(writer(trx)), isSerializable ? { isolationLevel: "serializable" } : {}),
    };
  },

  async Sequelize(isWrapped, hook) {
    const { DataTypes, Sequelize } = require("sequelize");
    const db = new Sequelize({ ...mysqlSettings("stock"), username: "me", dialect: "mysql", logging: false });
    closers.push(() => db.close());
    const Note = (isWrapped ? wrapSequelize(db) : db).define("note", { n: DataTypes.INTEGER }, { timestamps: false });
    if (hook) Note.afterCreate((_: unknown, { transaction }: Untyped) => transaction.afterCommit(hook));
    const writer = (transaction?: Untyped) => (n: number) => Note.create({ n }, { transaction });
    return {
      write: writer(),
      transaction: (work, isSerializable) =>
        db.transaction(isSerializable ? { isolationLevel: "SERIALIZABLE" } : {}, (tx: Untyped) => work(writer(tx))),
    };
  },

  async TypeORM(isWrapped, hook) {
    const { DataSource, EntitySchema } = require("typeorm");
    const columns = { id: { type: Number, primary: true, generated: true }, n: { type: Number } };
    const entities = [new EntitySchema({ name: "notes", columns })];
    const driver = isWrapped ? wrapDriver(mysql) : mysql;
    const db = new DataSource({ ...mysqlSettings("stock"), username: "me", type: "mysql", driver, entities });
    await db.initialize();
    closers.push(() => db.destroy());
    if (hook) db.subscribers.push({ afterTransactionCommit: hook });
    const writer = (on: Untyped) => (n: number) => on.save("notes", { n });
    return {
      write: writer(db.manager),
      transaction: (work, isSerializable) =>
        db.transaction(...(isSerializable ? ["SERIALIZABLE"] : []), (tx: Untyped) => work(writer(tx))),
    };
  },
};

const orders = wrapPool(new pg.Pool(settings("orders")));
const stock = newPool().promise();
const order = (n: number) => orders.query("INSERT INTO notes (n) VALUES ($1)", [n]);
const raise = () => Promise.reject(new Error("raised"));
const ignore = () => {};
const numbers = (rows: Untyped) => rows.map(({ n }: Untyped) => n);

async function expectRows(...expected: [number[], number[]]) {
  const select = "SELECT n FROM notes ORDER BY n";
  const found = [numbers((await orders.query(select)).rows), numbers((await stock.query(select))[0])];
  await Promise.all([orders.query("DELETE FROM notes"), stock.query("TRUNCATE notes")]);
  assert.deepEqual(found, expected);
}

afterEach(() => expectRows([], []));
after(() => Promise.all([orders.end(), ...closers.map((close) => close())]));

for (const [name, open] of Object.entries(libraries)) {
  test(name, async (t) => {
    const library = await open(true);
    const sell = (n: number, then = async () => {}) =>
      library.transaction(async (write) => {
        await write(n);
        await order(n);
        await then();
      });

    await t.test("its transactions end with the block", async () => {
      await transaction(() => Promise.all([sell(1), sell(2)]));
      await assert.rejects(
        transaction(() => sell(3).then(raise)),
        /raised/,
      );
      await expectRows([1, 2], [1, 2]);
    });

    await t.test("its rollback undoes its own work, and no other", async () => {
      await transaction(async () => {
        await assert.rejects(library.transaction(async (write) => write(1).then(() => write(-1))));
        await sell(2);
      });
      await assert.rejects(
        transaction(() => sell(3, raise).catch(ignore)),
        /cannot undo/,
      );
      await expectRows([2], [2]);
    });

    await t.test("its isolation level must be that of the block", async () => {
      const work = () => library.transaction(async (write) => write(1), true);
      await assert.rejects(transaction(work), /isolation level/);
      await transaction(work, { isolation: "serializable" });
      await expectRows([], [1]);
    });

    await t.test("its default pool serves both orders", async () => {
      const all = Array.from({ length: 24 }, (_, index) => index + 1);
      const reversed = (n: number) => order(n).then(() => library.write(n));
      await Promise.all(all.map((n) => transaction(() => (n % 2 ? sell(n) : reversed(n)))));
      await expectRows(all, all);
    });

    await t.test("it is refused if it was not wrapped", async () => {
      const plain = await open(false);
      await assert.rejects(
        transaction(() => order(1).then(() => plain.write(1).then(ignore, ignore))),
        /commit alone/,
      );
      await plain.write(2);
      await expectRows([], [2]);
    });
  });
}

for (const name of ["Sequelize", "TypeORM"]) {
  test(`the hooks of ${name} wait for the real commit`, async () => {
    const seen: number[][] = [];
    const look = async () => seen.push(numbers((await stock.query("SELECT n FROM notes"))[0]));
    const library = await libraries[name]?.(true, look);
    const sell = async (n: number) => library?.transaction(async (write) => write(n)).then(() => order(n));
    await assert.rejects(
      transaction(() => sell(1).then(raise)),
      /raised/,
    );
    await transaction(() => sell(2));
    assert.deepEqual(seen, [[2]]);
    await expectRows([2], [2]);
  });
}

test("the options of a pool shape only the application's rows", async () => {
  const pool = newPool(true, { rowsAsArray: true, namedPlaceholders: true, typeCast: () => "cast" }).promise();
  const [rows] = await transaction(() => order(1).then(() => pool.query("SELECT :n", { n: 7 })));
  assert.deepEqual(rows, [["cast"]]);
  await expectRows([1], []);
});

test("a callback stays in its block, also that of an independent pool", async () => {
  for (const pool of [newPool(), independent(newPool(false))]) {
    const work = () => new Promise((done) => pool.query("SELECT 1", () => done(order(1)))).then(raise);
    await assert.rejects(transaction(work), /raised/);
  }
});

test("a stream is refused, and a wrong parameter leaves the block usable", async () => {
  const pool = newPool();
  await transaction(async () => {
    assert.throws(() => pool.query("SELECT 1").stream(), /streams/);
    await assert.rejects(pool.promise().execute("SELECT ?", [undefined as never]), /undefined/);
    await pool.promise().query("INSERT INTO notes (n) VALUES (1)");
  });
  await expectRows([], [1]);
});

for (const [place, port] of Object.entries({ "a gateway": "MYSQL_PORT_stock", "the server": "SERVER_PORT" })) {
  test(`with the switch, a fixture's transaction at ${place} encloses the blocks`, async (t) => {
    withoutGateway();
    t.after(() => withoutGateway(false));
    const pool = newPool(true, { port: Number(process.env[port]), connectionLimit: 1 }).promise();
    const insert = (n: number) => pool.query("INSERT INTO notes (n) VALUES (?)", [n]);

    await pool.query("BEGIN");
    await transaction(() => insert(1));
    await assert.rejects(
      transaction(() => insert(2).then(raise)),
      /raised/,
    );
    assert.deepEqual((await pool.query("SELECT n FROM notes"))[0], [{ n: 1 }]);
    await pool.query("ROLLBACK");
  });
}
