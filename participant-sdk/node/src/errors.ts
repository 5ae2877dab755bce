import { shareClass } from "./shared";

/** The transaction or a nested `transaction()` was rolled back. Errors from a database are not wrapped in this class. */
export class TransactionAborted extends Error {
  override readonly name = "TransactionAborted";
  /** Whether the cause was a conflict such as a deadlock, so that a retry may succeed. */
  readonly isConflict: boolean;

  constructor(reason: string, options: { cause?: unknown; isConflict?: boolean } = {}) {
    super(options.cause instanceof Error ? `${reason}: ${options.cause.message}` : reason, options);
    this.isConflict = options.isConflict ?? isConflict(options.cause);
  }
}

/**
 * The transaction may have committed. Pass the receipt to `outcome` before you repeat the work. The receipt is empty if
 * the block has sent only plain statements to one database.
 */
export class OutcomeUnknown extends Error {
  override readonly name = "OutcomeUnknown";
  readonly receipt: string;

  constructor(receipt: string, options?: { cause?: unknown }) {
    const advice = receipt
      ? `ask with outcome("${receipt}")`
      : "look at its rows, or give such blocks an idempotency key";
    super(`the transaction may have committed: ${advice}`, options);
    this.receipt = receipt;
  }
}

/** The idempotency key was used for another request. */
export class KeyReused extends Error {
  override readonly name = "KeyReused";
}

/** The program has used this package incorrectly, so a retry would fail too. */
export class UsageError extends Error {
  override readonly name = "UsageError";
}

for (const [name, type] of Object.entries({ TransactionAborted, OutcomeUnknown, KeyReused, UsageError })) {
  shareClass(name, type);
}

/** The errors of MySQL whose own SQLSTATE says too little: MariaDB's conflict of two writers, and an unknown function. */
const MYSQL_STATES: Record<number, string> = { 1020: "40001", 1049: "3F000", 1305: "42883", 1370: "42883" };

/**
 * Returns the SQLSTATE of an error from the server, and otherwise undefined. Socket errors also have a `code`, such as
 * EPIPE, so server errors are recognised by their `severity`, or by the `sqlState` of mysql2.
 */
export function sqlState(error: unknown): string | undefined {
  const { severity, code, errno, sqlState: ofMysql } = Object(error);
  return severity ? code : ofMysql ? (MYSQL_STATES[errno] ?? ofMysql) : undefined;
}

export function isConflict(error: unknown): boolean {
  return error instanceof TransactionAborted ? error.isConflict : ["40001", "40P01"].includes(sqlState(error) ?? "");
}

export function ignore(): void {}
