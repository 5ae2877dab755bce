// npm install && node buy.js lamp: orders an item and takes it out of stock, or does neither.

import knex from "knex";
import { atomicEverywhere } from "./everywhere.js";

const name = process.argv[2];
const gateway = `postgres://me:secret@127.0.0.1:${process.env.GATEWAY_PORT ?? 7602}`;
const open = (database) => knex({ client: "pg", connection: `${gateway}/${database}` });
const databases = [open("orders_strict"), open("stock_strict")];

await atomicEverywhere(databases, async (orders, stock) => {
  await orders("orders").insert({ item: name });
  if (!(await stock("items").where({ name }).decrement("pieces"))) throw new Error(`there is no ${name}`);
});
console.log(`bought a ${name}`);
await Promise.all(databases.map((database) => database.destroy()));
