import { EventEmitter } from "node:events";
import { escapeIdentifier, escapeLiteral, type QueryConfig, type QueryResult } from "pg";
import type { Block } from "./block";
import type { Database } from "./database";
import { UsageError } from "./errors";
import { currentBlock, scopes } from "./scope";

type Callback = (error: unknown, result?: QueryResult) => void;
type Statement = string | (QueryConfig & { callback?: Callback; submit?: unknown });

/** What the application gets instead of a connection. A real one could be kept and used after the block's end. */
export class BlockClient extends EventEmitter {
  readonly escapeIdentifier = escapeIdentifier;
  readonly escapeLiteral = escapeLiteral;
  readonly source: Database;
  readonly #owner: Block;

  constructor(owner: Block, source: Database) {
    super();
    this.#owner = owner;
    this.source = source;
  }

  /** A client follows its user into nested blocks. Anywhere else, it stays with the block that took it. */
  get block(): Block {
    const current = currentBlock();
    return current?.path.includes(this.#owner) ? current : this.#owner;
  }

  query(statement: Statement, values?: unknown[] | Callback, callback?: Callback): Promise<QueryResult> | undefined {
    if (typeof values === "function") return this.query(statement, undefined, values);

    const config = typeof statement === "string" ? { text: statement } : statement;
    if (config.submit) throw new UsageError("a block cannot use streams or pg-cursor: use DECLARE and FETCH");
    if (config.callback) return this.query({ ...config, callback: undefined }, values, callback ?? config.callback);

    const result = scopes.getStore()?.isMuted
      ? Promise.resolve({ command: "", rowCount: null, oid: 0, fields: [], rows: [] })
      : this.block.query(this.source, config, values);
    if (!callback) return result;

    // The promise gives the callback its caller's scope. The driver would give it that of the socket.
    result.then((answer) => callback(null, answer), callback);
    return undefined;
  }

  /** The transaction keeps the connection until its end. */
  release(): void {}
}
