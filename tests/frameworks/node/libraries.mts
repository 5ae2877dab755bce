// Tests Pactum's Node.js package with the libraries whose transactions it knows only from their statements, and with
// two copies of the package, as a bundler makes them. test_node.py runs this file, and provides the gateway.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { dirname } from "node:path";
import { after, afterEach, test } from "node:test";
import * as pactum from "pactum-pg";
import pg from "pg";
import { settings } from "./variants.mjs";

const { independent, outside, transaction, withoutGateway, wrapDriver, wrapPool, wrapPrisma, wrapSequelize } = pactum;

// The libraries are loaded without their types, whose check would take longer than these tests.
const require = createRequire(import.meta.url);
const knex = require("knex");
const { Kysely, PostgresDialect } = require("kysely");
const { PrismaClient } = require("../prisma");
const { PrismaPg } = require("@prisma/adapter-pg");
const { default: prisma8 } = require("@prisma/orm-postgres/runtime");
const { defineContract, postgres15, postgresDriver } = require("@prisma/orm-postgres/contract-builder");
const { DataTypes, Sequelize } = require("sequelize");
const { DataSource, EntitySchema } = require("typeorm");
type Untyped = ReturnType<typeof require>;

type Write = (n: number) => PromiseLike<unknown>;

interface Library {
  write: Write;
  transaction(work: (write: Write) => Promise<unknown>): Promise<unknown>;
}

/** Loads a module again, as if it were installed twice. */
function requireCopy(name: string): Untyped {
  const folder = dirname(require.resolve(name));
  for (const file of Object.keys(require.cache)) if (file.startsWith(folder)) delete require.cache[file];
  return require(name);
}

const otherPg: typeof pg = requireCopy("pg");
const closers: (() => unknown)[] = [];

function newPool(database: string, options: pg.PoolConfig = {}) {
  const pool = new pg.Pool({ ...settings(database), ...options });
  closers.push(() => pool.end());
  return pool;
}

function newSequelize(database: string) {
  const { ssl, user: username, ...rest } = settings(database);
  const db = new Sequelize({ ...rest, username, dialect: "postgres", dialectOptions: { ssl }, logging: false });
  closers.push(() => db.close());
  return db;
}

async function newTypeOrm(database: string, driver: object) {
  const columns = { id: { type: Number, primary: true, generated: true }, n: { type: Number } };
  const entities = [new EntitySchema({ name: "notes", columns })];
  const db = await new DataSource({
    ...settings(database),
    username: "me",
    type: "postgres",
    driver,
    entities,
  }).initialize();
  closers.push(() => db.destroy());
  return db;
}

const newPrisma = (pool: pg.Pool) => new PrismaClient({ adapter: new PrismaPg(pool) });

const libraries: Record<string, (database: string, isWrapped: boolean) => Promise<Library>> = {
  async Kysely(database, isWrapped) {
    const pool = newPool(database);
    const db = new Kysely({ dialect: new PostgresDialect({ pool: isWrapped ? wrapPool(pool) : pool }) });
    const writer = (on: Untyped) => (n: number) => on.insertInto("notes").values({ n }).execute();
    return { write: writer(db), transaction: (work) => db.transaction().execute((tx: Untyped) => work(writer(tx))) };
  },

  async Knex(database, isWrapped) {
    const pool = newPool(database);
    const db = knex({ client: "pg", connectionPool: isWrapped ? wrapPool(pool) : pool });
    const writer = (on: Untyped) => (n: number) => on("notes").insert({ n });
    return { write: writer(db), transaction: (work) => db.transaction((trx: Untyped) => work(writer(trx))) };
  },

  async Prisma(database, isWrapped) {
    const db = isWrapped ? wrapPrisma(newPrisma(wrapPool(newPool(database)))) : newPrisma(newPool(database));
    const writer = (on: Untyped) => (n: number) => on.notes.create({ data: { n } });
    const options = { isolationLevel: "ReadCommitted", maxWait: 60_000, timeout: 60_000 };
    return {
      write: (n) => db.$transaction([writer(db)(n), db.notes.count()], options),
      transaction: (work) => db.$transaction((tx: Untyped) => work(writer(tx)), options),
    };
  },

  async Prisma8(database, isWrapped) {
    const requiredCapabilities = [...postgres15, ...postgresDriver];
    const contract = defineContract({ requiredCapabilities }, ({ field, model, type }: Untyped) => ({
      models: { notes: model("notes", { fields: { n: field.column(type.Int()).id() } }) },
    }));
    const pool = newPool(database);
    const db = prisma8({ contract, pg: isWrapped ? wrapPool(pool) : pool });
    const writer = (on: Untyped) => (n: number) => on.orm.public.notes.create({ n });
    return { write: writer(db), transaction: (work) => db.transaction((tx: Untyped) => work(writer(tx))) };
  },

  async Sequelize(database, isWrapped) {
    const db = isWrapped ? wrapSequelize(newSequelize(database)) : newSequelize(database);
    const Note = db.define("note", { n: DataTypes.INTEGER }, { timestamps: false });
    const writer = (transaction?: Untyped) => (n: number) => Note.create({ n }, { transaction });
    return { write: writer(), transaction: (work) => db.transaction((tx: Untyped) => work(writer(tx))) };
  },

  async TypeORM(database, isWrapped) {
    const db = await newTypeOrm(database, isWrapped ? wrapDriver(pg) : pg);
    const writer = (on: Untyped) => (n: number) => on.save("notes", { n });
    return { write: writer(db.manager), transaction: (work) => db.transaction((tx: Untyped) => work(writer(tx))) };
  },
};

const [ordersPool, stockPool] = [wrapPool(newPool("orders")), wrapPool(newPool("stock"))];
const insert = (pool: pg.Pool | pg.PoolClient, n: number) => pool.query("INSERT INTO notes (n) VALUES ($1)", [n]);
const raise = () => Promise.reject(new Error("raised"));
const ignore = () => {};

async function expectRows(...expected: [number[], number[]]) {
  const results = await Promise.all([ordersPool, stockPool].map((pool) => pool.query("DELETE FROM notes RETURNING n")));
  assert.deepEqual(
    results.map(({ rows }) => rows.map(({ n }) => n).sort((a, b) => a - b)),
    expected,
  );
}

afterEach(() => expectRows([], []));
after(() => Promise.all(closers.map((close) => close())));

// This comes before any call of wrapPrisma, which would mend all clients.
test("Prisma keeps the queries of concurrent requests apart without wrapPrisma", async () => {
  const prisma = newPrisma(ordersPool);
  const write = async (n: number) => prisma.$transaction([prisma.notes.create({ data: { n } })]);
  await Promise.allSettled([transaction(() => write(1).then(raise)), transaction(() => write(2)), write(3)]);
  await expectRows([2, 3], []);
});

for (const [name, open] of Object.entries(libraries)) {
  test(name, async (t) => {
    const [orders, stock] = [await open("orders", true), await open("stock", true)];
    const sell = (n: number, then = async () => {}, [first, second] = [orders, stock]) =>
      first.transaction(async (write) => {
        await write(n);
        await second.write(n);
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

    await t.test("its rollback undoes its own work", async () => {
      await transaction(async () => {
        await assert.rejects(orders.transaction(async (write) => write(1).then(() => write(-1))));
        await assert.rejects(orders.transaction(async (write) => write(-1).then(ignore, ignore)));
        await sell(2);
      });
      await expectRows([2], [2]);
    });

    await t.test("its rollback around other work fails the block", async () => {
      await assert.rejects(
        transaction(() => sell(1, raise).catch(ignore)),
        /cannot undo/,
      );
      await transaction(() => transaction(() => sell(1, raise)).catch(() => sell(2)));
      await expectRows([2], [2]);
    });

    await t.test("its default pools serve both orders", async () => {
      const numbers = Array.from({ length: 24 }, (_, index) => index + 1);
      await Promise.all(numbers.map((n) => transaction(() => sell(n, undefined, n % 2 ? [stock, orders] : undefined))));
      await expectRows(numbers, numbers);
    });

    await t.test("it is refused if it was not wrapped", async () => {
      const plain = await open("stock", false);
      await assert.rejects(
        transaction(() => orders.write(1).then(() => plain.write(1).then(ignore, ignore))),
        /commit alone/,
      );
    });
  });
}

test("Prisma keeps apart the queries that an extension delays", async () => {
  const gate = Promise.withResolvers();
  const findUnique = ({ args, query }: Untyped) => gate.promise.then(() => query(args));
  const prisma = wrapPrisma(newPrisma(ordersPool)).$extends({ query: { notes: { findUnique } } });
  const find = async () => (await prisma.notes.findUnique({ where: { id: -1 } }))?.n;

  const written = Promise.withResolvers<void>();
  const inBlock = transaction(async () => {
    await prisma.notes.create({ data: { id: -1, n: 1 } });
    setTimeout(written.resolve, 50);
    return find();
  });
  await written.promise;
  const outsider = find();
  setTimeout(gate.resolve, 50);
  assert.equal(await inBlock, 1);
  // It may have run after the commit, but not in the block.
  await outsider;
  await expectRows([1], []);
});

test("the tenant of Prisma's extension for row security stays with its query", async () => {
  const prisma = wrapPrisma(newPrisma(ordersPool));
  const tenantOf = async (name: string, tenant: string) => {
    const set = prisma.$executeRaw`SELECT set_config(${name}, ${tenant}, TRUE)`;
    return (await prisma.$transaction([set, prisma.$queryRaw`SELECT current_setting('shop.own') AS it`]))[1][0].it;
  };
  await transaction(async () => {
    assert.deepEqual(await Promise.all(["a", "b", "c"].map((tenant) => tenantOf("shop.own", tenant))), ["a", "b", "c"]);
    assert.deepEqual((await ordersPool.query("SHOW shop.own")).rows, [{ "shop.own": "" }]);
  });
});

/** Each makes a helper that inserts a row in its own transaction, and gives `hook` to its library. */
const withHooks: Record<string, (hook: () => unknown) => Promise<Write>> = {
  async Sequelize(hook) {
    const db = wrapSequelize(newSequelize("orders"));
    const Note = db.define("note", { n: DataTypes.INTEGER }, { timestamps: false });
    Note.afterCreate((_: unknown, { transaction }: Untyped) => transaction.afterCommit(hook));
    return (n) => db.transaction((transaction: Untyped) => Note.create({ n }, { transaction }));
  },

  async TypeORM(hook) {
    const db = await newTypeOrm("orders", wrapDriver(pg));
    db.subscribers.push({ afterTransactionCommit: ({ manager }: Untyped) => manager.query("SELECT 1").then(hook) });
    return (n) => db.manager.save("notes", { n });
  },

  async MikroORM(hook) {
    const { EntitySchema, MikroORM } = require("@mikro-orm/postgresql");
    const properties = { id: { type: "number", primary: true }, n: { type: "number" } };
    const Note = new EntitySchema({ name: "Note", tableName: "notes", properties });
    const driverOptions = new PostgresDialect({ pool: ordersPool });
    const subscribers = [{ afterTransactionCommit: hook }];
    const orm = await MikroORM.init({ entities: [Note], dbName: "orders", driverOptions, subscribers });
    return (n) => orm.em.fork().transactional(async (em: Untyped) => em.create(Note, { n }));
  },
};

for (const [name, open] of Object.entries(withHooks)) {
  test(`the hooks of ${name} wait for the real commit`, async () => {
    const seen: number[] = [];
    const write = await open(async () => seen.push((await ordersPool.query("SELECT FROM notes")).rows.length));
    await write(1);
    await assert.rejects(
      transaction(() => write(2).then(raise)),
      /raised/,
    );
    await transaction(() => write(3).then(() => insert(stockPool, 4)));
    assert.deepEqual(seen, [1, 2]);
    await expectRows([1, 3], [4]);
  });
}

test("a client that has not undone its settings does not return to the pool", async () => {
  const pool = wrapPool(newPool("orders", { max: 1 }));
  const withListener = (client: pg.PoolClient) => pool.on("release", ignore) && client.release();
  for (const release of [(client: pg.PoolClient) => client.release(true), ignore, withListener]) {
    await transaction(async () => {
      const client = await pool.connect();
      await client.query("SET shop.rest = 'behind'");
      release(client);
    });
    assert.deepEqual((await pool.query("SELECT current_setting('shop.rest', true) AS it")).rows, [{ it: null }]);
  }
});

test("a plain query may have the same fields as those of Prisma", async () => {
  const query = { text: "SELECT $1::int", values: [7], rowMode: "array", types: pg.types };
  assert.deepEqual((await transaction(() => ordersPool.query(query))).rows, [[7]]);
});

test("two transactions of Knex may be open at once", async () => {
  const [orders, stock] = [ordersPool, stockPool].map((connectionPool) => knex({ client: "pg", connectionPool }));
  await transaction(async () => {
    const open = [await orders.transaction(), await stock.transaction()];
    for (const trx of open) await trx("notes").insert({ n: 1 });
    for (const trx of open) await trx.commit();
  });
  await expectRows([1], [1]);
});

test("a spare connection has the setup of its pool", async () => {
  const pools = ["orders", "stock"].map((database) =>
    wrapPool(newPool(database, { max: 1 }).on("connect", (client) => client.query("SET shop.tenant = 7"))),
  );
  const show = async (order: pg.Pool[]) => {
    for (const pool of order) assert.deepEqual((await pool.query("SHOW shop.tenant")).rows, [{ "shop.tenant": "7" }]);
  };
  await Promise.all([pools, pools.toReversed()].map((order) => transaction(() => show(order))));
});

test("a Sequelize without the expected private parts is refused", () => {
  const db = newSequelize("orders");
  db.connectionManager.initPools = undefined;
  assert.throws(() => wrapSequelize(db), /this version of Sequelize/);
});

test("Sequelize's findOrCreate creates a row once", async () => {
  const Note = wrapSequelize(newSequelize("orders")).define("note", { n: DataTypes.INTEGER }, { timestamps: false });
  const work = (n: number) =>
    Note.findOrCreate({ where: { id: -1 }, defaults: { n: 1 } }).then(() => insert(stockPool, n));
  await Promise.all([1, 2, 3].map((n) => transaction(() => work(n))));
  await expectRows([1], [1, 2, 3]);
});

test("a pool of another copy of the driver is refused", async (t) => {
  assert.notEqual(otherPg.Client, pg.Client);
  const pool = new otherPg.Pool(settings("stock"));
  t.after(() => pool.end());
  await assert.rejects(
    transaction(() => insert(pool, 1)),
    /commit alone/,
  );
});

test("the callback of an independent pool stays in its block", async () => {
  const replica = independent(newPool("orders"));
  const work = () => new Promise((done) => replica.query("SELECT 1", () => done(insert(stockPool, 1)))).then(raise);
  await assert.rejects(transaction(work), /raised/);
});

test("a library's savepoint cannot undo the work of others, and an unknown spelling commits nothing", async () => {
  const work = (last: string) => async () => {
    const client = await ordersPool.connect();
    for (const text of ["begin;", "SAVEPOINT mine"]) await client.query(text);
    await insert(ordersPool, 1);
    for (const text of [last, "COMMIT"]) await client.query(text);
  };
  await assert.rejects(transaction(work("ROLLBACK TO mine")), /cannot undo/);
  await assert.rejects(transaction(work("COMMIT AND NO CHAIN")));
});

test("an independent pool commits alone", async () => {
  const [declared, plain] = [independent(newPool("stock")), newPool("stock")];
  const work = () => Promise.all([insert(declared, 1), outside(() => insert(plain, 2))]).then(raise);
  await assert.rejects(transaction(work), /raised/);
  await expectRows([], [1, 2]);
});

test("a program with atomic() or PactumClient is told what to use", () => {
  assert.throws(() => require("pactum-pg").atomic(ignore), /call transaction\(\)/);
  assert.throws(() => require("pactum-pg/knex"), /connectionPool/);
});

test("a second copy of the package shares blocks and errors", async () => {
  const copy: typeof pactum = requireCopy("pactum-pg");
  assert.notEqual(copy.transaction, transaction);

  await assert.rejects(
    copy.transaction(() => insert(ordersPool, 1).then(raise)),
    /raised/,
  );
  assert.equal(copy.wrapPool(ordersPool), ordersPool);
  assert.ok(new copy.OutcomeUnknown("") instanceof pactum.OutcomeUnknown);
  assert.ok(!(new copy.KeyReused() instanceof class extends pactum.KeyReused {}));
});

for (const [place, options] of Object.entries({
  "a gateway": {},
  PostgreSQL: { port: Number(process.env.SERVER_PORT), ssl: false },
})) {
  test(`with the switch, a fixture's transaction at ${place} encloses the blocks`, async (t) => {
    withoutGateway();
    t.after(() => withoutGateway(false));
    const pool = wrapPool(newPool("orders", { ...options, max: 1 }));

    await pool.query("BEGIN");
    await transaction(() => insert(pool, 1));
    await assert.rejects(
      transaction(() => insert(pool, 2).then(raise)),
      /raised/,
    );
    assert.deepEqual((await pool.query("SELECT n FROM notes")).rows, [{ n: 1 }]);
    await pool.query("ROLLBACK");
  });
}
