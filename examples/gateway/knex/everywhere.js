// All that Knex needs for `pactum gateway`.

const call = async (trx, sql, ...values) => (await trx.raw(`SELECT ${sql} AS answer`, values)).rows[0].answer;

/** Calls `work` with a transaction for each database. They commit together when it returns, or none does. */
export function atomicEverywhere([first, ...others], work) {
  return first.transaction(async (root) => {
    const context = await call(root, "pactum.begin()");
    const join = ([next, ...rest], joined) =>
      next?.transaction(async (branch) => {
        await call(root, "pactum.include(?)", await call(branch, "pactum.join(?)", context));
        return join(rest, [...joined, branch]);
      }) ?? work(...joined);
    return join(others, [root]);
  });
}
