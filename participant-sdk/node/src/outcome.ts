import { setTimeout as sleep } from "node:timers/promises";
import { connect, type Database, databases } from "./database";
import { waitUntil } from "./deadline";
import { OutcomeUnknown, sqlState, TransactionAborted, UsageError } from "./errors";

export type Outcome = "committed" | "aborted" | "pending" | "unknown" | "heuristic" | "forgotten" | "no_record";

const PATIENCE_MS = 10_000;
const PAUSE_MS = 100;

const isFinal = (answer?: Outcome) => answer !== undefined && answer !== "pending" && answer !== "unknown";

/** Asks whether the transaction has committed. Throws `OutcomeUnknown` if no gateway answers. */
export async function outcome(receipt: string): Promise<Outcome> {
  if (!receipt) throw new UsageError("without a receipt nobody knows the outcome: look at the block's rows");
  return askEach(receipt, [...databases.values()]);
}

async function askEach(receipt: string, pools: Database[]): Promise<Outcome> {
  let latest: Outcome | undefined;
  let cause: unknown;

  for (const database of pools) {
    const deadline = performance.now() + PATIENCE_MS;
    try {
      const { connection, answer } = await connect(database, deadline, (taken) =>
        waitUntil(deadline, "the outcome", taken.call("outcome", receipt)),
      );
      await connection.release();
      latest = answer as Outcome;
      if (isFinal(latest)) break;
    } catch (error) {
      // Replace TransactionAborted, so that a timeout of this query does not look like an abort of the transaction.
      cause = error instanceof TransactionAborted ? new Error(error.message) : error;
    }
  }

  if (!latest) throw new OutcomeUnknown(receipt, { cause });
  return latest;
}

/**
 * Handles an error of the COMMIT that decides the transaction. Returns only if the transaction has committed anyway.
 */
export async function recoverOutcome(cause: unknown, receipt: string, pools: Database[]): Promise<void> {
  const state = sqlState(cause);
  if (state && !["08", "57", "HY"].includes(state.slice(0, 2))) throw cause;
  if (!receipt) throw new OutcomeUnknown(receipt, { cause });

  // SQLSTATE 08007 means that the gateway has already waited for the outcome, so ask only once.
  const deadline = performance.now() + (state === "08007" ? 0 : PATIENCE_MS);
  for (;;) {
    const answer = await askEach(receipt, pools).catch(() => undefined);
    if (answer === "committed") return;
    if (answer === "aborted") throw new TransactionAborted("the commit has aborted", { cause, isConflict: true });
    if (isFinal(answer) || performance.now() >= deadline) throw new OutcomeUnknown(receipt, { cause });
    await sleep(PAUSE_MS);
  }
}
