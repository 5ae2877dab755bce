import type { Block } from "./block";
import { databaseOf } from "./database";
import { KeyReused, UsageError } from "./errors";
import type { Work } from "./scope";

export interface IdempotencyKey {
  /** The wrapped pool, or the instance of Knex, Drizzle, Sequelize or TypeORM, whose database stores the keys. */
  database: object;
  /** The owner of the key, such as a customer's id. Keys of different scopes are independent. */
  scope: string;
  key: string;
  /** A description of what the request asks for. Using the same key with a different request throws `KeyReused`. */
  request: string;
  /** For how many milliseconds the key is kept. */
  keepMs?: number | undefined;
}

/** Returns the key's stored result, or runs the work and stores its result as JSON. */
export async function runOnce<T>(block: Block, options: IdempotencyKey, work: Work<T>): Promise<T> {
  const { scope, key, request, keepMs } = options;
  const database = databaseOf(options.database);
  if (!database.dialect.isPostgres) throw new UsageError("an idempotency key needs a database of PostgreSQL");

  const keep = keepMs === undefined ? null : `${keepMs} milliseconds`;
  const claim = "SELECT pactum_participant.claim_key($1, $2, $3, $4) AS stored";
  const { rows } = await block.query(database, claim, [scope, key, request, keep]).catch((cause) => {
    if (cause.code !== "23505" || cause.constraint !== "pactum_idempotency_key") throw cause;
    throw new KeyReused("the idempotency key was used for another request", { cause });
  });
  if (rows[0].stored !== null) return JSON.parse(rows[0].stored);

  const result = await work();
  const json = JSON.stringify(result ?? null);
  await block.query(database, "SELECT pactum_participant.store_result($1, $2, $3)", [scope, key, json]);
  return result;
}
