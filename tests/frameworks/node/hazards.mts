// Tests Pactum's Node.js package with promises, with callbacks, and with the transaction APIs of Knex and Drizzle. A
// block is the code that runs in one Pactum transaction. test_node.py runs this file, and provides the gateway.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { after, afterEach, test } from "node:test";
import { type ContextManager, context, ROOT_CONTEXT, trace } from "@opentelemetry/api";
import { TransactionRollbackError } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import express from "express";
import knex from "knex";
import { callService, fetchInTransaction, joinCaller, outside, transaction, wrapDrizzle, wrapPool } from "pactum-pg";
import pg from "pg";
import { notes, settings } from "./variants.mjs";

// Each pool has only one connection. If a test leaks that connection or leaves it in a transaction, the next statement
// notices.
const ordersPool = wrapPool(new pg.Pool({ ...settings("orders"), max: 1 }));
const orders = knex({ client: "pg", connectionPool: ordersPool });
const pool = wrapPool(new pg.Pool({ ...settings("stock"), max: 1 }));
const stock = wrapDrizzle(drizzle(pool, { schema: { notes } }));

const order = (n: number) => orders("notes").insert({ n });
const reserve = (n: number) => stock.insert(notes).values({ n });
const both = (n: number) => Promise.all([order(n), reserve(n)]);
const raise = () => Promise.reject(new Error("raised"));

async function expectRows(...expected: [number[], number[]]) {
  const take = "DELETE FROM notes RETURNING n";
  const results: pg.QueryResult[] = [await orders.raw(take), await pool.query(take)];
  assert.deepEqual(
    results.map(({ rows }) => rows.map(({ n }) => n).sort()),
    expected,
  );
}

/** In one transaction, inserts the row 1 into `orders` and calls `service` over HTTP. Returns the status and body. */
async function callWithOrder(service: RequestListener, afterwards = async () => {}) {
  const server = createServer(service).listen(0, "127.0.0.1");
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  const sale = async () => {
    await order(1);
    const response = await fetchInTransaction(url, { method: "POST", body: "x".repeat(200_000) });
    await afterwards();
    return [response.status, await response.text()];
  };
  return transaction(sale).finally(() => server.close().closeAllConnections());
}

function joined(handler: RequestListener): RequestListener {
  return (request, response) => joinCaller()(request, response, () => handler(request, response));
}

afterEach(() => expectRows([], []));
after(() => Promise.all([ordersPool.end(), pool.end()]));

test("import and require share their blocks", () => {
  assert.equal(createRequire(import.meta.url)("pactum-pg").transaction, transaction);
});

test("a query that is returned without await runs in the block", async () => {
  const show = "SHOW transaction_isolation";
  for (const query of [orders.raw(show), orders.withUserParams({}).raw(show), stock.execute(show)]) {
    const { rows } = await transaction<pg.QueryResult>(() => query, { isolation: "serializable" });
    assert.deepEqual(rows, [{ transaction_isolation: "serializable" }]);
  }
});

test("callbacks stay in their block", async () => {
  const work = () =>
    new Promise((resolve) => {
      pool.connect((_, client) => client?.query("SELECT 1", () => resolve(both(1))));
    });
  await assert.rejects(
    transaction(() => work().then(raise)),
    /raised/,
  );
});

test("concurrent nested blocks roll back only their own work", async () => {
  await transaction(() =>
    Promise.allSettled([
      transaction(() => both(1)),
      stock.transaction(() => both(2).then(raise)),
      stock.transaction(() => both(3)),
      transaction(() => Promise.all([both(-1), both(4)])),
    ]),
  );
  await expectRows([1, 3], [1, 3]);
});

test("a nested rollback cannot drop a statement of the outer block", async () => {
  const work = async () => {
    const trx = await orders.transaction();
    await trx("notes").insert({ n: 1 });
    await both(2);
    await trx.rollback();
  };
  await assert.rejects(transaction(work), /cannot undo/);
});

test("a nested rollback cannot leave its half in another database", async () => {
  const work = async () => {
    const trx = await orders.transaction();
    await trx("notes").insert({ n: 1 });
    await pool.query("INSERT INTO notes (n) VALUES (1)");
    await trx.rollback();
  };
  await assert.rejects(transaction(work), /cannot undo/);
});

test("a block with a running statement or an open transaction commits nothing", async () => {
  const forget = () => void pool.query("SELECT pg_sleep(0.2)").catch(() => {});
  await assert.rejects(
    transaction(() => order(1).then(forget)),
    /was running/,
  );
  await assert.rejects(
    transaction(() => both(1).then(forget)),
    /was running/,
  );
  await assert.rejects(
    transaction(() => both(1).then(() => orders.transaction())),
    /was running/,
  );
});

test("a task that outlives its block is refused, unless it runs outside", async () => {
  const events = new EventTarget();
  const later = (n: number) => once(events, "end").then(() => order(n));
  const [forgotten, background, client] = await transaction(
    async () => [later(1), outside(() => later(2)), await pool.connect()] as const,
  );

  events.dispatchEvent(new Event("end"));
  await assert.rejects(forgotten, /has ended/);
  await assert.rejects(client.query("SELECT 1"), /has ended/);
  await background;
  await expectRows([2], []);
});

test("a rollback by hand is noticed behind an error", async () => {
  await assert.rejects(transaction(() => pool.query("ROLLBACK; SELECT 1 / 0").catch(() => reserve(1))));
});

test("a block refuses connections from outside, and stops waiting for a full pool", async () => {
  const [trx, client] = [await orders.transaction(), await pool.connect()];
  await assert.rejects(
    transaction(() => order(1).transacting(trx)),
    /commit alone/,
  );
  await assert.rejects(
    transaction(() => client.query("SELECT 1")),
    /commit alone/,
  );
  await assert.rejects(
    transaction(() => order(1), { timeoutMs: 50 }),
    /from the pool/,
  );
  await assert.rejects(
    transaction(() => pool.query("SELECT 1"), { timeoutMs: 50 }),
    /from the pool/,
  );
  await trx.commit();
  client.release();
});

test("each form of a transaction of Knex takes part", async () => {
  await transaction(async () => {
    const manual = await orders.transaction();
    await order(1).transacting(manual);
    await manual.transaction(async (trx) => {
      await order(2).transacting(trx);
      await trx.rollback();
    });
    await manual.commit();

    await orders.transaction((trx) => void both(3).then(trx.commit, trx.rollback));
    await orders.batchInsert("notes", [{ n: 4 }]);
    await assert.rejects(
      orders.transaction((trx) => order(5).transacting(trx), { isolationLevel: "serializable" }),
      /isolation/,
    );
  });
  await expectRows([1, 3, 4], [3]);
});

test("a savepoint of Drizzle covers all databases", async () => {
  const prepared = reserve(3).prepare("reserve");
  await transaction(() =>
    stock.transaction(async (tx) => {
      await both(1);
      const undone = tx.transaction((inner) => Promise.all([both(2), prepared.execute()]).then(() => inner.rollback()));
      await assert.rejects(undone, TransactionRollbackError);
      assert.equal((await tx.query.notes.findMany()).length, 1);
    }),
  );
  await expectRows([1], [1]);
});

test("mistakes in the setup are named", async () => {
  const direct = new pg.Pool({ ...settings("third"), port: Number(process.env.SERVER_PORT), ssl: false });
  assert.throws(() => wrapDrizzle(drizzle(direct)), /wrapPool/);

  const swallowing = () => Promise.allSettled([order(1), wrapPool(direct).query("SELECT 1")]);
  await assert.rejects(transaction(swallowing), /the database itself/);
  await wrapPool(direct).end();
});

test("the active span reaches a service", async (t) => {
  const span = { traceId: "a".repeat(32), spanId: "b".repeat(16), traceFlags: 1 };
  const manager = { active: () => trace.setSpanContext(ROOT_CONTEXT, span), disable() {} };
  context.setGlobalContextManager(manager as ContextManager);
  t.after(() => context.disable());

  const echo = await transaction(() => callService(async (headers) => new Response(null, { status: 409, headers })));
  assert.equal(echo.headers.get("traceparent"), `00-${span.traceId}-${span.spanId}-01`);
});

test("the listeners of a request belong to the caller's transaction", async () => {
  const service = joined((request, response) =>
    request.resume().on("end", () => reserve(1).then(() => response.end())),
  );
  await assert.rejects(callWithOrder(service, raise), /raised/);
});

test("a streamed response keeps its body, and its status decides", async () => {
  for (const status of [201, 409]) {
    const service = joined(async (_, response) => {
      await reserve(1);
      await pipeline(Readable.from(["a ", "lamp"]), response.writeHead(status));
    });
    assert.deepEqual(await callWithOrder(service), [status, "a lamp"]);
    await expectRows([1], status === 201 ? [1] : []);
  }
});

test("a handler that fails after it has responded commits nothing", async () => {
  const handler: RequestListener = (_, response) =>
    reserve(1)
      .then(() => response.end("done"))
      .then(raise);
  assert.deepEqual(await callWithOrder(joined(handler)), [500, ""]);
  await expectRows([1], []);

  // With Express, the handler's late error closes the connection, just as it does without Pactum's middleware.
  await assert.rejects(callWithOrder(express().use(joinCaller(), handler)), /fetch failed/);
});

test("a redirect is not followed", async () => {
  await assert.rejects(
    callWithOrder((_, response) => response.writeHead(307, { location: "/" }).end()),
    /307/,
  );
});
