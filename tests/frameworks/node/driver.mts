// The driver for Node.js: a small web service that uses Pactum's Node.js package. A test sends it steps, which are JSON
// instructions such as "insert a row", and the driver runs them. ../README.md describes the requests and the steps.

import express from "express";
import {
  afterCommit,
  fetchInTransaction,
  joinCaller,
  OutcomeUnknown,
  outcome,
  transaction,
  withoutGateway,
} from "pactum-pg";
import { openStore, type Store } from "./variants.mjs";

interface Step {
  op: string;
  steps: Step[];
  db: "orders" | "stock";
  n: number;
  text: string;
  url: string;
  request: string;
  key?: string;
  timeout?: number;
  name?: string;
  retries?: number;
  traceparent?: string;
  isolation?: "serializable";
  readOnly?: boolean;
  withoutWaitingRule?: boolean;
  separateBranches?: boolean;
}

withoutGateway("WITHOUT_GATEWAY" in process.env);

function openStores(usesPackage: boolean) {
  const pools = `${process.env.POOLS}`.split(" ").map((pool) => pool.split(":"));
  const open = (database = "", size = "") => openStore(`${process.argv[2]}`, database, Number(size), usesPackage);
  return Object.fromEntries(pools.map(([name, ...rest]) => [name, open(...rest)])) as Record<Step["db"], Store>;
}
const stores = openStores(true);
const plainStores = openStores(false);

type State = typeof stores & { notes: string[]; isInBlock?: boolean };

async function run(steps: Step[], state: State): Promise<void> {
  for (const step of steps) await runStep(step, state);
}

async function runStep(step: Step, state: State): Promise<unknown> {
  const { steps, db, text } = step;
  const { notes } = state;

  switch (step.op) {
    case "atomic":
      return runBlock(step, state);
    case "once":
      return transaction(() => run(steps, { ...state, isInBlock: true }));
    case "stray":
      return plainStores[db].sql(text);
    case "transaction":
      return state[db].transaction((inner) => run(steps, { ...state, [db]: inner }), state.isInBlock);
    case "helper":
      return state[db].transaction((inner) => run(steps, { ...state, [db]: inner }), false, step.readOnly);
    case "connection":
      return state[db].connection((inner) => run(steps, { ...state, [db]: inner }));
    case "on_pool":
      return run(steps, { ...state, ...stores });
    case "plain":
      return plainStores[db].transaction((inner) => run(steps, { ...state, [db]: inner }));
    case "together": {
      const copies: Step[] = Array(step.n ?? 1)
        .fill(steps)
        .flat();
      const tasks = copies.map((each) => runStep(each, state));
      return Promise.allSettled(tasks).then(() => Promise.all(tasks));
    }
    case "write":
      return state[db].write(step.n);
    case "sql":
      return state[db].sql(text);
    case "note":
      return notes.push(text);
    case "raise":
      throw new Error("raised");
    case "try":
      return run(steps, state).catch((error) => notes.push(`caught ${describe(error)}`));
    case "hook":
      return afterCommit(() => run(steps, { ...stores, notes }));
    case "visit":
      return (await fetch(step.url)).text();
    case "call":
      return call(step);
    case "outcome":
      return notes.push(await outcome(text));
    case "repeat":
      return run(Array(step.n).fill(steps).flat(), state);
    case "by_hand":
      return byHand(steps as [Step, Step]);
    default:
      throw new Error(`unknown op ${step.op}`);
  }
}

async function runBlock(step: Step, state: State) {
  const { key, request, timeout, name, retries, traceparent, isolation, readOnly } = step;
  const idempotency = key === undefined ? undefined : { database: stores.orders.handle, scope: "test", key, request };
  const mode = { isolation, readOnly, waitingRule: !step.withoutWaitingRule, separateBranches: step.separateBranches };
  const options = { timeoutMs: timeout && timeout * 1000, name, retries, traceparent, idempotency, ...mode };

  const result = await transaction(() => run(step.steps, { ...state, isInBlock: true }).then(() => step.text), options);
  if (idempotency) state.notes.push(result);
}

async function call({ url, steps }: Step) {
  const headers = { "content-type": "application/json" };
  const response = await fetchInTransaction(url, { method: "POST", headers, body: JSON.stringify(steps) });
  const text = await response.text();
  if (response.status >= 400) throw new Error(`status ${response.status}: ${text}`);
}

function byHand([first, second]: [Step, Step]) {
  const inBranch = <T,>(store: Store, work: (inner: Store) => Promise<T>) => (store.byHand ?? store.transaction)(work);
  return inBranch(plainStores.orders, async (orders) => {
    const context = await orders.call("enter", "");
    await orders.sql(first.text);

    const branches = await inBranch(plainStores.stock, async (stock) => {
      await stock.call("enter", `context=${context}`);
      await stock.sql(second.text);
      return stock.call("finish", "");
    });
    await orders.call("finish", branches);
  });
}

function describe(error: unknown): string {
  return error instanceof Error && error.cause ? `${error}; ${describe(error.cause)}` : String(error);
}

express()
  .post("/run", express.json(), async (request, response) => {
    const notes: string[] = [];
    try {
      await run(request.body, { ...stores, notes });
      response.json({ notes });
    } catch (error) {
      response.json({ notes, error: describe(error), receipt: error instanceof OutcomeUnknown ? error.receipt : null });
    }
  })
  .post("/join", joinCaller(), express.json(), async (request, response) => {
    const notes: string[] = [];
    await run(request.body, { ...stores, notes, isInBlock: true });
    response.json({ notes });
  })
  .listen(Number(process.env.PORT), "127.0.0.1");
