// One attempt at a transaction: its branches (one local transaction in each database), the order of its statements, and
// its commit. While it sends only plain statements to one database of PostgreSQL, it is *local*: an ordinary transaction,
// which is faster. Before anything else it becomes *global*, and the gateway commits it.

import { type Connection, connect, type Database } from "./database";
import { ignore, isConflict, sqlState, TransactionAborted, UsageError } from "./errors";
import { recoverOutcome } from "./outcome";
import { scopes } from "./scope";
import { acquireLater, forgetRoute } from "./spares";
import { testing } from "./testing";

export const ISOLATION_LEVELS = ["read uncommitted", "read committed", "repeatable read", "serializable"] as const;
export type Isolation = (typeof ISOLATION_LEVELS)[number];

/** The time limit for a nested block's wait, until the gateway's default timeout is known. */
const DEFAULT_TIMEOUT_MS = 30_000;

/** The form of the contexts that a gateway makes. Tests may make up others. */
const REAL_CONTEXT = /^[0-9a-f]{32}-[0-9a-f]{32}-/;

export interface TransactionOptions {
  /**
   * The time limit for each attempt, in milliseconds. The default is set by the gateway, and is usually 30 000. That
   * default does not count while the block sends only plain statements to its first database.
   */
  timeoutMs?: number | undefined;
  /** The name under which operators see the transaction, such as "checkout". */
  name?: string | undefined;
  /** The isolation level in each database. */
  isolation?: Isolation | undefined;
  /** Makes the transaction READ ONLY in each database of this service. */
  readOnly?: boolean | undefined;
  /**
   * With `false`, the block turns to another database without waiting for the commits that are under way there. It
   * still commits in all databases or in none, but a lock or a row in one database says nothing about the others.
   */
  waitingRule?: boolean | undefined;
  /** Lets the block call a service several times, although those calls do not see each other's changes. */
  separateBranches?: boolean | undefined;
  /**
   * The parent span of the commit in a trace, as a W3C traceparent. The default is the active span of OpenTelemetry.
   */
  traceparent?: string | undefined;
}

export class Transaction {
  readonly options: TransactionOptions;
  /** Whether a calling service has begun the transaction, and will commit it. */
  readonly isJoined: boolean;
  /** Whether the switch for tests lets it use databases that are not behind a gateway. */
  readonly mayBypass: boolean;
  /** The branches that called services have reported in their `pactum-enlisted` headers. */
  readonly enlisted: string[] = [];
  /** The clients whose connection must not return to its pool, because they have not undone what they did to it. */
  readonly dirtyClients = new Set<{ source: Database }>();
  context: string | undefined;
  deadline: number;
  /** Why the transaction cannot commit, even if the application has caught the error. */
  failure: unknown;
  wasAbortedByService = false;
  /** Counts its statements, calls, hooks and nested blocks. */
  steps = 0;
  /**
   * The branch, if any, whose database is known to show all commits that the transaction may have seen elsewhere. That
   * holds until work in another database or service ends. Every other branch must wait for such commits with
   * `pactum.turn()` before its next statement.
   */
  upToDate: Connection | undefined;

  readonly #branches = new Map<Database, Connection>();
  /** For each branch whose local transaction has failed, the error that caused the failure. */
  readonly #errors = new Map<Connection, unknown>();
  /** Its only branch, while it is local. */
  #local: Connection | undefined;
  #queue: Promise<unknown> = Promise.resolve();
  #names = 0;
  #isClosed = false;

  constructor(options: TransactionOptions, context?: string) {
    if (options.isolation && !ISOLATION_LEVELS.includes(options.isolation)) {
      throw new UsageError(`isolation must be one of: ${ISOLATION_LEVELS.join(", ")}`);
    }
    if (scopes.getStore()?.isInLocalTransaction?.()) {
      throw new UsageError("a block cannot begin inside a transaction of one database: put transaction() around both");
    }

    this.options = options;
    this.isJoined = context !== undefined;
    this.mayBypass = testing.isWithoutGateway && !REAL_CONTEXT.test(context ?? "");
    this.context = this.mayBypass ? undefined : context;
    this.deadline = context ? deadlineOf(context) : performance.now() + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
  }

  get isEmpty(): boolean {
    return this.#branches.size === 0 && this.enlisted.length === 0;
  }

  /** Returns a name for a helper. The kind is "t" for a transaction, and "c" for a connection. */
  newName(kind: "t" | "c"): string {
    return `${kind}${++this.#names}`;
  }

  /** Records the error as the reason why the transaction cannot commit, and returns the error. */
  doom(error: unknown): unknown {
    this.failure ??= error;
    return error;
  }

  /** Throws if the transaction cannot commit, or if one of these branches is in the failed state. */
  check(branches: Iterable<Connection> = []): void {
    if (this.failure) throw new TransactionAborted("the transaction has aborted", { cause: this.failure });

    for (const branch of branches) {
      if (branch.status !== "E") continue;
      throw new TransactionAborted("the block has aborted after a caught error", { cause: this.#errors.get(branch) });
    }
  }

  /**
   * Runs the given functions one at a time. So no other statement can run between a statement and the `pactum.turn()`
   * or SAVEPOINT that precedes it.
   */
  enqueue<T>(step: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(step);
    this.#queue = result.catch(ignore);
    return result;
  }

  /**
   * Runs statements in the database's branch. It first waits, if necessary, until that database shows all commits that
   * the transaction may have seen elsewhere. Call this only through `enqueue`.
   */
  async use<T>(database: Database, statements: (branch: Connection) => Promise<T>, isPlain: boolean): Promise<T> {
    if (!(isPlain && this.#branches.has(database))) await this.makeGlobal();
    const branch = this.#branches.get(database) ?? (await this.enter(database, isPlain));
    const hadFailed = branch.status === "E";

    try {
      if (this.upToDate !== branch && branch.isAtGateway) await this.#turn(branch);
      return await statements(branch);
    } catch (error) {
      if (!hadFailed) this.#errors.set(branch, error);
      if (isConflict(error) || branch.isBroken) this.doom(error);
      throw error;
    } finally {
      if (branch.status === "I") this.doom(new UsageError("a statement has ended the transaction by hand"));
    }
  }

  async #turn(branch: Connection): Promise<void> {
    this.upToDate = branch;
    try {
      await branch.call("turn");
    } catch (error) {
      this.upToDate = undefined;
      // SQLSTATE 25P02 only says that an earlier statement has failed. A nested block can still recover from that, so
      // the transaction is not aborted.
      throw sqlState(error) === "25P02" ? error : this.doom(error);
    }
  }

  /** Hands a local transaction to the gateway, with the work that it has done. Call this only through `enqueue`. */
  async makeGlobal(): Promise<void> {
    const root = this.#local;
    if (!root) return;
    // It has no savepoint, so it cannot recover from an error.
    if (root.status === "E") this.doom(this.#errors.get(root));
    this.check();
    try {
      this.context = await root.call("enter", this.#enterOptions());
    } catch (error) {
      throw this.doom(error);
    }
    this.deadline = deadlineOf(this.context);
    this.#local = undefined;
  }

  /** Opens the branch in a database. `isPlain` describes its first statement. */
  async enter(database: Database, isPlain = false): Promise<Connection> {
    const { isolation, readOnly, timeoutMs } = this.options;
    const mayBeLocal = isPlain && !this.isJoined && this.#branches.size === 0 && timeoutMs === undefined;
    // Without a deadline yet, the transaction waits for the pool as long as it would without Pactum.
    const deadline = this.context || timeoutMs ? this.deadline : Infinity;
    try {
      const held = this.context && !this.#isClosed ? [...this.#branches.keys()] : [];
      const source = held.length > 0 ? { ...database, acquire: () => acquireLater(this, held, database) } : database;
      const { connection } = await connect(source, deadline, async (branch) => {
        await branch.begin({ isolation, readOnly }, this.mayBypass, mayBeLocal);
        const real = [branch, ...this.#branches.values()].filter((each) => !each.isInFixture);
        if (real.some((each) => each.isAtGateway !== real[0]?.isAtGateway)) {
          throw new UsageError("one pool leads to a gateway and another does not, so they cannot commit together");
        }

        this.upToDate = branch;
        const context =
          branch.isAtGateway && !branch.beganLocally ? await branch.call("enter", this.#enterOptions()) : undefined;
        if (this.#isClosed) throw new UsageError("the block of this statement has ended");

        if (context && !this.context) this.deadline = deadlineOf(context);
        this.context ??= context;
        this.#branches.set(database, branch);
        if (branch.beganLocally) this.#local = branch;
      });
      return connection;
    } catch (cause) {
      if (this.#isClosed) forgetRoute(this);
      if (!["3F000", "42883"].includes(sqlState(cause) ?? "")) throw this.doom(cause);
      const problem = "the pool leads to the database itself, and not to a gateway: in tests, call withoutGateway()";
      throw this.doom(new UsageError(problem, { cause }));
    }
  }

  /** Whether one of its own branches is the root. */
  get #hasRoot(): boolean {
    return !this.isJoined || this.mayBypass;
  }

  #enterOptions(): string {
    const { timeoutMs, name, traceparent } = this.options;
    const branches = this.options.separateBranches ? "separate" : undefined;
    const options = this.context
      ? { context: this.context, traceparent, commit: this.#hasRoot ? "with_root" : undefined }
      : { timeout_ms: timeoutMs, name, traceparent, branches };

    const query = new URLSearchParams(this.options.waitingRule === false ? "waiting_rule=off" : "");
    for (const [key, value] of Object.entries(options)) {
      if (value !== undefined) query.set(key, String(value));
    }
    return query.toString();
  }

  /**
   * Commits the transaction, and returns the receipt with which its outcome can be asked. A local one has none. A
   * service that has joined its caller's transaction only prepares its branches, and returns their list.
   */
  async commit(): Promise<string> {
    const branches = [...this.#branches.values()];
    const root = this.#hasRoot ? branches.find((branch) => branch.isAtGateway) : undefined;
    // Without a receipt, a COMMIT that cannot be sent would look like one whose answer is lost.
    if (this.#local?.loss) this.doom(this.#local.loss);
    this.check(branches);

    let answer = this.enlisted.join(",");
    for (const branch of branches.toReversed()) {
      if (branch.isAtGateway && branch !== this.#local) answer = await branch.call("finish", answer);
      // Check again, because a task that was not awaited may have tried a statement in the meantime.
      this.check();

      if (branch === root) await this.#commitRoot(root, answer);
      else await branch.commit();
    }
    return answer;
  }

  async #commitRoot(root: Connection, receipt: string): Promise<void> {
    try {
      await root.commit();
    } catch (error) {
      await this.close();
      await recoverOutcome(error, receipt, [...this.#branches.keys()]);
    }
  }

  /** Rolls back what has not committed, and returns the connections to their pools. */
  async close(): Promise<void> {
    this.#isClosed = true;
    forgetRoute(this);
    for (const { source } of this.dirtyClients) {
      const branch = this.#branches.get(source);
      if (branch && !branch.isInFixture) branch.mustClose = true;
    }
    await Promise.all([...this.#branches.values()].map((branch) => branch.release()));
  }
}

/**
 * Returns the deadline of a transaction, given its `pactum-context`. The last field of that text is the number of
 * milliseconds left.
 */
function deadlineOf(context: string): number {
  return performance.now() + Number(context.split("-").at(-1));
}
