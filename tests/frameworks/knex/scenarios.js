// See tests/frameworks/README.txt.

import { createInterface } from "node:readline";
import knex from "knex";
import { atomicEverywhere, currentContext, include, joinEverywhere } from "./everywhere.js";

const open = (name) =>
  knex({
    client: "pg",
    connection: `postgres://me:secret@127.0.0.1:${process.env.GATEWAY_PORT}/${name}_strict`,
    pool: { validate: (connection) => connection.query("SELECT 1") },
    log: { warn() {} },
  });
const pools = { orders: open("orders"), stock: open("stock") };
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const hooks = [];

async function block(handles) {
  console.log("ok");
  for (let last; ; ) {
    const [command, word, ...rest] = ((await lines.next()).value ?? process.exit()).split(" ");
    if (command === "end") return;
    if (command === "raise") throw new Error("raised");
    if (command === "reraise") throw last;
    const db = handles[word];
    const work = (orders, stock) => block({ orders, stock });
    const run = {
      atomic: () => atomicEverywhere(Object.values(pools), work),
      accept: () => joinEverywhere(word, Object.values(pools), work),
      transaction: () => db.transaction(() => block(handles)),
      savepoint: () => db.transaction((trx) => block({ ...handles, [word]: trx })),
      write: () => db("notes").insert({ n: rest[0] }),
      outside: () => pools[word]("notes").insert({ n: rest[0] }),
      sql: () => db.raw(rest.join(" ")),
      rollback: () => db.rollback(),
      hook: () => void db.executionPromise.then(() => hooks.push(word), () => {}),
      hooks: () => hooks.splice(0).length,
      context: currentContext,
      include: () => include(word),
    }[command] ?? process.exit(2);
    try {
      console.log(`ok ${await run()}`);
    } catch (error) {
      last = error;
      console.log(`error ${error.code} ${JSON.stringify(error.message)}`);
    }
  }
}

await block(pools);
