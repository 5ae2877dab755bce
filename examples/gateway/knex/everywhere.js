// All that Knex needs for `pactum gateway`.

import { AsyncLocalStorage } from "node:async_hooks";
import Client from "knex/lib/dialects/postgres/index.js";

/** Calls `work` with a transaction for each database. They commit together when it returns, or none does. */
export const atomicEverywhere = async (databases, work) => (await transact(null, databases, work)).result;

/** The same in a called service. Takes the header pactum-context, and returns the header pactum-enlisted. */
export const joinEverywhere = async (context, databases, work) => (await transact(context ?? "", databases, work)).enlisted;

/** Returns the header pactum-context for a request. */
export const currentContext = () => current().context;

/** Accepts the work of a service. Takes the header pactum-enlisted of its response. */
export function include(enlisted) {
  const state = current();
  if (!enlisted) refuse((state.flaw = "a service has not joined"));
  state.branches.push(enlisted);
  state.steps.push({});
}

const storage = new AsyncLocalStorage();
const current = () => (storage.getStore()?.isOpen ? storage.getStore() : refuse("no global transaction is open"));
const call = async (trx, sql, ...values) => (await trx.raw(`SELECT ${sql} AS answer`, values)).rows[0].answer;

function refuse(reason) {
  throw new Error(reason);
}

// Knex does not know of a transaction around a call. So each transaction notes itself for its callback.
const around = new AsyncLocalStorage();
const { transaction } = Client.prototype;
Client.prototype.transaction = function (work, ...rest) {
  return transaction.call(this, (trx) => around.run(trx, work, trx), ...rest);
};

function transact(context, databases, work) {
  const isNested = storage.getStore()?.isOpen || around.getStore()?.isCompleted() === false;
  if (isNested || databases.some((database) => database.isTransaction)) {
    refuse("a global transaction cannot start inside another transaction");
  }
  const state = { context, branches: [], steps: [], isOpen: true };
  const isRoot = context === null;
  const all = [];
  const commits = [];

  async function run() {
    for (const database of databases) {
      const trx = await database.transaction();
      all.push(trx);
      // Knex reports a failed COMMIT only in executionPromise. Applications use that promise as an after-commit hook.
      const { commit, executionPromise } = trx;
      commits.push(() => Promise.all([commit(), executionPromise]));
      trx.commit = () => refuse("only the helper may commit");
      Object.defineProperty(trx, "executionPromise", {
        get: () => (isRoot ? ended.then(({ result }) => result) : refuse("a called service cannot have after-commit hooks")),
      });
      if (state.context === null) state.context = await call(trx, "pactum.begin()");
      else state.branches.push(await call(trx, "pactum.join(?)", state.context));
      trx.client.on("query", (query) => track(state, trx, query));
    }
    const result = await storage.run(state, work, ...all);
    if (state.flaw) refuse(state.flaw);
    if (all.some((trx) => trx.isCompleted())) refuse("a database has left the transaction");
    if (state.steps.some((step) => step.isLeftOver)) refuse("a savepoint cannot undo work in another database or service");
    while (commits.length > 1) await commits.pop()();
    const enlisted = state.branches.join(",");
    if (isRoot && enlisted) await call(all[0], "pactum.include(?)", enlisted);
    await commits.pop()();
    return { result, enlisted };
  }

  const ended = run().finally(() => {
    state.isOpen = false;
    return Promise.allSettled(all.filter((trx) => !trx.isCompleted()).map((trx) => trx.rollback()));
  });
  return ended;
}

/** Records savepoints and writes. A rollback removes the writes of its own database, and marks those of the others. */
function track(state, trx, { sql }) {
  const [, verb, savepoint] = /^(ROLLBACK TO |RELEASE |)SAVEPOINT (\w+)/.exec(sql) ?? [];
  if (verb === "ROLLBACK TO ") {
    const start = state.steps.findLastIndex((step) => step.trx === trx && step.savepoint === savepoint);
    for (const step of state.steps.splice(start + 1)) {
      if (step.trx !== trx) state.steps.push({ ...step, isLeftOver: !step.savepoint });
    }
  } else if (!verb) {
    // A SELECT can write too.
    state.steps.push({ trx, savepoint });
  }
}
