// Lets a called service join its caller's transaction, over any transport.

import { Block } from "./block";
import { firstDatabase } from "./database";
import { isConflict, sqlState, UsageError } from "./errors";
import { watchLibraries } from "./libraries";
import type { Work } from "./scope";
import { Transaction, type TransactionOptions } from "./transaction";

export type JoinOptions = Pick<TransactionOptions, "isolation" | "traceparent">;

/** The result of `join`. The service must add `headers` to its response, whether or not the work has succeeded. */
export type Joined<T> = { headers: Record<string, string> } & ({ ok: true; value: T } | { ok: false; error: unknown });

const REASON_LENGTH_MAX = 300;

/**
 * Whether the text has the form of the header `pactum-context`, which names a transaction. The gateway validates its
 * fields.
 */
export function isContext(text: unknown): text is string {
  return typeof text === "string" && /^[0-9a-f]+-[0-9a-f]+-\d{1,9}$/.test(text);
}

/**
 * Runs the work in the caller's transaction, and prepares it for the commit. `context` is the value of the request's
 * header `pactum-context`.
 */
export async function join<T>(context: unknown, work: Work<T>, options: JoinOptions = {}): Promise<Joined<T>> {
  if (!isContext(context)) {
    return { ok: false, error: new UsageError("the request needs a valid pactum-context"), headers: {} };
  }

  watchLibraries();
  const transaction = new Transaction(options, context);
  try {
    const value = await new Block(transaction).run(work);
    // Begin a local transaction (a branch) even if there was no work, so that the response lists one. Otherwise the
    // caller could not tell this service from one that has ignored the context.
    if (transaction.isEmpty && !transaction.mayBypass) await transaction.enter(firstDatabase());

    const enlisted = await transaction.commit();
    transaction.check();
    return { ok: true, value, headers: { "pactum-enlisted": enlisted } };
  } catch (error) {
    const cause = transaction.failure ?? error;
    const mustAbort = isConflict(cause) || transaction.wasAbortedByService;
    return { ok: false, error, headers: mustAbort ? abortHeaders(cause) : {} };
  } finally {
    await transaction.close();
  }
}

function abortHeaders(cause: unknown): Record<string, string> {
  const kind = isConflict(cause) ? "conflict" : "failed";
  // Send only the SQLSTATE of a database error. Knex adds the statement and its values to the message, and the caller
  // must not see those.
  const state = sqlState(cause);
  const reason = state ? `SQLSTATE ${state}` : String(cause).replace(/[^ -~]/g, "?");
  return { "pactum-aborted": `${kind}; ${reason.slice(0, REASON_LENGTH_MAX)}`, "pactum-enlisted": "too-many" };
}
