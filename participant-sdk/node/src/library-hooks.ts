// A library runs its hooks after its own COMMIT, which in a block only ends a savepoint. These must wait for the block.

import { BlockClient } from "./block-client";
import { currentBlock } from "./scope";

/** The private parts of TypeORM that are used here. */
interface Broadcaster {
  queryRunner: {
    databaseConnection: unknown;
    data: unknown;
    dataSource: { subscribers: object[] };
    release(): Promise<void>;
  };
  broadcast(event: string, ...details: unknown[]): Promise<void>;
}

/** MikroORM's dispatcher of events. */
interface EventManager {
  getSubscribers(): Iterable<object>;
  dispatchEvent(event: string, ...details: unknown[]): unknown;
}

interface SequelizeTransaction {
  connection: unknown;
  afterCommit(hook: (own: SequelizeTransaction) => unknown): void;
}

const COMMIT_EVENT = "afterTransactionCommit";

/** Adapts TypeORM and MikroORM, if they are installed. The calls of `require` are literal, so that bundlers see them. */
export function holdLibraryHooks(): void {
  try {
    holdTypeOrmHooks(require("typeorm/subscriber/Broadcaster").Broadcaster.prototype);
  } catch {}
  try {
    holdMikroOrmHooks(require("@mikro-orm/core").EventManager.prototype);
  } catch {}
}

function holdTypeOrmHooks(prototype: Broadcaster): void {
  const { broadcast } = prototype;
  prototype.broadcast = async function (event, ...details) {
    const runner = this.queryRunner;
    const { databaseConnection: client, data } = runner;
    const isHeard =
      event === "AfterTransactionCommit" && runner.dataSource.subscribers.some((it) => COMMIT_EVENT in it);
    if (!(isHeard && client instanceof BlockClient)) return broadcast.call(this, event, ...details);

    client.block.addHook(async () => {
      // A subscriber may send statements through its event, and recognises the transaction by its runner.
      await runner.release();
      Object.assign(runner, { data, isReleased: false, databaseConnection: null, databaseConnectionPromise: null });
      await broadcast.call(this, event).finally(() => runner.release());
    });
  };
}

function holdMikroOrmHooks(prototype: EventManager): void {
  const { dispatchEvent } = prototype;
  prototype.dispatchEvent = function (event, ...details) {
    const dispatch = () => dispatchEvent.call(this, event, ...details);
    const block = event === COMMIT_EVENT && currentBlock();
    return block && [...this.getSubscribers()].some((it) => event in it) ? block.addHook(dispatch) : dispatch();
  };
}

const adapted = new WeakSet<object>();

export function holdSequelizeHooks(prototype: SequelizeTransaction): void {
  if (adapted.has(prototype)) return;
  adapted.add(prototype);

  const { afterCommit } = prototype;
  prototype.afterCommit = function (hook) {
    const { connection: client } = this;
    const isHeld = client instanceof BlockClient && typeof hook === "function";
    afterCommit.call(this, isHeld ? (own) => client.block.addHook(() => hook.call(own, own)) : hook);
  };
}
