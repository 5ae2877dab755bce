import { EventEmitter } from "node:events";
import type { QueryConfig, QueryResult } from "pg";
import type { Block } from "./block";
import type { Database } from "./database";
import { type Control, controlOf, LibraryTransaction } from "./library-transaction";
import { innerHelper } from "./savepoints";
import { currentBlock, scopes } from "./scope";
import { shareClass } from "./shared";
import { isImplicitTransaction, setsForSession } from "./statements";
import type { Isolation } from "./transaction";

/**
 * The stand-in for a connection that the application gets inside a block (a call of `transaction` or `join`). A real
 * connection is never handed out, because the application could keep it and use it after the block has ended.
 */
export abstract class BlockClient extends EventEmitter {
  readonly source: Database;
  readonly #owner: Block;
  /** The open transaction of a library on this client. After a failed BEGIN or COMMIT, a ROLLBACK may follow. */
  #nested: LibraryTransaction | "failed" | undefined;
  /** At MySQL, a library sets the mode of its transaction before it begins that. */
  #nextMode: Control | undefined;
  /** Whether the application has taken it from the pool, and not yet given it back. */
  protected isHeld: boolean;
  /** Set once it has made a setting for its session, which the block's other clients must not see meanwhile. */
  #session: { block: Block; outer: string; helper: string } | undefined;

  /** `isHeld` is false for the client of a single `pool.query`. */
  constructor(owner: Block, source: Database, isHeld = true) {
    super();
    this.isHeld = isHeld;
    this.#owner = owner;
    this.source = source;
  }

  /**
   * The block (call of `transaction` or `join`) that this client's statements belong to. Usually that is the block that took
   * the client from the pool. But if the running code is in a block nested inside that one, it is the nested block.
   */
  get block(): Block {
    const current = currentBlock();
    return current?.path.includes(this.#owner) ? current : this.#owner;
  }

  protected async send(config: QueryConfig, values?: unknown[]): Promise<QueryResult> {
    if (scopes.getStore()?.isMuted) return this.withoutResult("");
    const { block } = this;
    const control = controlOf(config.text);
    const command = control?.command;
    const nested = this.#nested === "failed" ? undefined : this.#nested;

    if (control && command === "BEGIN" && !nested) {
      this.#nested = "failed";
      block.checkIsolation(control.isolation);
      this.#nested = new LibraryTransaction(block, this.source, this.#session?.helper ?? block.helper);
      for (const mode of [this.#nextMode, control]) if (mode) await this.#nested.setMode(mode);
      this.#nextMode = undefined;
    } else if (control && command === "SET" && !nested && this.isHeld && this.checkNextIsolation) {
      this.#nested = "failed";
      if (control.isolation) await this.checkNextIsolation(block, control.isolation);
      this.#nested = undefined;
      this.#nextMode = { ...control, isolation: undefined };
    } else if (control && command === "SET" && nested) {
      await nested.setMode(control);
    } else if (command === "COMMIT" && nested) {
      this.#nested = "failed";
      await nested.commit();
      if (this.#nested === "failed") this.#nested = undefined;
    } else if (command === "ROLLBACK" && this.#nested) {
      this.#nested = undefined;
      await nested?.rollBack();
    } else if (nested) {
      return nested.query(block, config, values);
    } else {
      return block.query(this.source, config, values, this.#helperOf(config.text, block));
    }
    return this.withoutResult(command);
  }

  /** At MySQL, throws unless the block can stand in for a transaction of this level. */
  protected checkNextIsolation?(block: Block, wanted: Isolation): Promise<void>;

  /** The result of a statement that was not sent. */
  protected withoutResult(command: string): QueryResult {
    return { command, rowCount: null, oid: 0, fields: [], rows: [] };
  }

  /** Returns the helper for a statement outside of a library's transaction. Without one, it belongs to the block. */
  #helperOf(text: string, block: Block): string | undefined {
    const { transaction, helper: outer } = block;
    if (this.isHeld && setsForSession(text)) {
      this.#session ??= { block, outer, helper: innerHelper(outer, transaction.newName("c")) };
      transaction.dirtyClients.add(this);
      block.forbidRollback("it has changed a setting of a connection that was in use before", this.#session.block);
    }
    const helper = this.#session?.helper;
    return isImplicitTransaction(text) ? innerHelper(helper ?? outer, transaction.newName("t")) : helper;
  }

  /**
   * The transaction keeps the connection until it ends. Settings that are left on it pass to the block, as they would
   * to the pool's next user. With an argument, the connection does not return to the pool.
   */
  readonly release = (mustClose?: unknown): void => {
    const session = this.#session;
    this.#session = undefined;
    this.isHeld = false;
    const { dirtyClients } = this.#owner.transaction;
    if (mustClose) dirtyClients.add(this);
    else if (session && !this.source.hearsOfRelease?.()) dirtyClients.delete(this);
    if (session && !mustClose && session.block.helper === session.outer) session.block.helper = session.helper;
  };
}

shareClass("BlockClient", BlockClient);
