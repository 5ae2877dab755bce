// The savepoints on one connection of a transaction. They also tell the gateway to which helper's transaction a
// statement belongs: docs/reference/clients.md explains that, under "A helper's transaction".

import type { Dialect } from "./dialect";
import { UsageError } from "./errors";

/** A nested block, or a library's transaction inside a block. */
export interface Level {
  readonly savepoint: string;
  readonly helper: string;
  /** Whether it is read-only from its start, in a transaction that may write. */
  readonly isReadOnly: boolean;
}

/** Returns the name of a helper inside another one. */
export function innerHelper(outer: string, name: string): string {
  return outer ? `${outer}.${name}` : name;
}

export class Savepoints {
  readonly #send: (text: string) => Promise<unknown>;
  /** MySQL has no settings that end with a transaction, and cannot make a part of one read-only. */
  readonly #isPostgres: boolean;
  /** The open savepoints from the oldest on, each with the helper whose settings a rollback to it brings back. */
  readonly #open: { level: Level; helper: string }[] = [];
  #helper = "";

  constructor(send: (text: string) => Promise<unknown>, dialect: Dialect) {
    this.#isPostgres = dialect.isPostgres;
    this.#send = send;
  }

  has(level: Level): boolean {
    return this.#open.some((open) => open.level === level);
  }

  /** Gets the connection ready for a helper's statement inside these levels, of which the outermost comes first. */
  async enter(levels: Level[], helper: string): Promise<void> {
    // Only the end of its savepoint lets others write again. A read-only level loses nothing by that.
    const readOnly = this.#open.find(({ level }) => level.isReadOnly && !levels.includes(level));
    if (readOnly) await this.release(readOnly.level, this.#helper);

    for (const level of levels.filter((each) => !this.has(each))) {
      if (level.isReadOnly && !this.#isPostgres) {
        throw new UsageError(
          "MySQL cannot make a part of a block read-only: remove that option, or give it to the block",
        );
      }
      const own = `${helper}.`.startsWith(`${level.helper}.`) || !level.helper ? level.helper : helper;
      await this.#sendFor(own, `SAVEPOINT ${level.savepoint}`);
      this.#open.push({ level, helper: own });
      if (level.isReadOnly) await this.#send("SET TRANSACTION READ ONLY");
    }
    if (helper !== this.#helper && this.#isPostgres) await this.#sendFor(helper, "");
  }

  async rollBack(level: Level): Promise<void> {
    const place = this.#open.findIndex((open) => open.level === level);
    const helper = this.#open[place]?.helper;
    if (helper === undefined) return;
    await this.#sendFor(helper, `ROLLBACK TO ${level.savepoint}`);
    this.#open.length = place + 1;
  }

  /** Ends the level's savepoint and all later ones. The connection then has the settings of this helper. */
  async release(level: Level, helper: string): Promise<void> {
    const place = this.#open.findIndex((open) => open.level === level);
    if (place < 0) return;
    await this.#sendFor(helper, `RELEASE SAVEPOINT ${level.savepoint}`);
    this.#open.length = place;
  }

  #sendFor(helper: string, statement: string): Promise<unknown> {
    const announcement = helper === this.#helper || !this.#isPostgres ? "" : `/*pactum_helper=${helper}*/`;
    this.#helper = helper;
    return this.#send(announcement + statement);
  }
}
