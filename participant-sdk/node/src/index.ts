export { callService, fetchInTransaction, type ServiceResponse } from "./caller";
export { wrapDrizzle } from "./drizzle";
export { KeyReused, OutcomeUnknown, TransactionAborted, UsageError } from "./errors";
export type { IdempotencyKey } from "./idempotency";
export { type Joined, type JoinOptions, join } from "./join";
export { joinCaller } from "./middleware";
export { type Outcome, outcome } from "./outcome";
export { wrapDriver, wrapPool } from "./pool";
export { wrapPrisma } from "./prisma";
/** @internal */
export { atomic } from "./removed";
export { afterCommit, type BlockOptions, transaction } from "./run";
export { outside } from "./scope";
export { wrapSequelize } from "./sequelize";
export { independent } from "./strays";
export { withoutGateway } from "./testing";
export type { Isolation } from "./transaction";
