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

test("a wrong parameter leaves the block usable", async () => {
  await transaction(async () => {
    await assert.rejects(stock.execute("SELECT ?", [undefined as never]), /undefined/);
    await stock.query("INSERT INTO notes (n) VALUES (1)");
  });
  await expectRows([], [1]);
});

test("a stream shows the block's own rows, and its error", async () => {
  const pool = newPool();
  const db = require("knex")({ client: "mysql2", connectionPool: pool });
  await transaction(async () => {
    await db("notes").insert([{ n: 1 }, { n: 2 }]);
    for await (const { n } of db("notes").stream()) await order(n);
    await assert.rejects(pool.query("SELECT missing").stream().toArray(), /missing/);
  });
  await expectRows([1, 2], [1, 2]);
});

test("queued statements keep their order, and an error that nobody hears fails the block", async () => {
  const pool = newPool();
  const queue = (n: number, end: "commit" | "rollback") =>
    new Promise((done) =>
      pool.getConnection((_, connection) => {
        connection.beginTransaction(ignore);
        connection.query("INSERT INTO notes (n) VALUES (?)", [n]);
        connection[end](() => done(connection.release()));
      }),
    );
  await transaction(() => queue(1, "commit").then(() => queue(2, "rollback")));
  await assert.rejects(transaction(() => order(3).then(() => queue(-1, "commit"))));
  await expectRows([], [1]);
});

test("a statement that was prepared before the block is refused in it", async () => {
  const connection = await newPool(false).promise().getConnection();
  const insert = await connection.prepare("INSERT INTO notes (n) VALUES (?)");
  await assert.rejects(
    transaction(() => insert.execute([1]).catch(ignore)),
    /aborted/,
  );
  await insert.execute([2]);
  connection.release();
  await expectRows([], [2]);
});

test("the events of an independent pool stay in their block", async () => {
  const pool = independent(newPool(false));
  const work = () => new Promise((done) => pool.query("SELECT 1").on("result", () => done(order(1)))).then(raise);
  await assert.rejects(transaction(work), /raised/);
});

test("a named lock lasts until the block ends, and no longer", async () => {
  const take = async (seconds: number) => numbers((await stock.query("SELECT GET_LOCK('item', ?) AS n", [seconds]))[0]);
  await assert.rejects(
    transaction(() => take(0).then(() => stock.query("DO RELEASE_LOCK('item')"))),
    /lock ends with the block/,
  );
  const other = newPool().promise();
  await transaction(async () => {
    assert.deepEqual(numbers((await other.query("SELECT GET_LOCK('item', 20) AS n"))[0]), [1]);
  });
  assert.deepEqual(await transaction(() => take(20)), [1]);
});

test("a setting that a failed block could not undo does not reach the next user", async () => {
  const pool = newPool(true, { connectionLimit: 1 }).promise();
  const work = async () => {
    const connection = await pool.getConnection();
    await connection.query("SET foreign_key_checks = 0");
    await newPool(false).promise().query("DO 0").catch(ignore);
    await connection.query("SET foreign_key_checks = 1").finally(() => connection.release());
  };
  await assert.rejects(transaction(work), /aborted/);
  assert.deepEqual(numbers((await pool.query("SELECT @@foreign_key_checks AS n"))[0]), [1]);
});

test("a helper's isolation level is compared with the server's default", async () => {
  const db = require("knex")({ client: "mysql2", connectionPool: newPool() });
  const helper = (isolationLevel: string) => () =>
    db.transaction((trx: Untyped) => trx("notes").insert({ n: isolationLevel.length }), { isolationLevel });
  await transaction(helper("repeatable read"));
  await assert.rejects(transaction(helper("read committed")), /give the outermost block "read committed"/);
  await transaction(helper("read committed"), { isolation: "read committed" });
  await expectRows([], [14, 15]);
});

test("each connection has its own LAST_INSERT_ID, and escapes as a real one", async () => {
  const insert = async (n: number) => {
    const connection = await stock.getConnection();
    await connection.query(connection.format("INSERT INTO notes (n) VALUES (?)", [n]));
    const [rows] = await connection.query("SELECT n FROM notes WHERE id = LAST_INSERT_ID()");
    assert.equal(connection.escape("it's"), stock.escape("it's"));
    connection.release();
    return numbers(rows);
  };
  assert.deepEqual(await transaction(() => Promise.all([insert(1), insert(2)])), [[1], [2]]);
  await expectRows([], [1, 2]);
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
