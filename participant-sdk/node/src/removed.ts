import { UsageError } from "./errors";

/** @internal TypeScript does not see this name. It tells a program in JavaScript what to call instead. */
export function atomic(): never {
  throw new UsageError("pactum-pg has no atomic(): call transaction(), with { retries: 10 } if the work may run again");
}
