// Prisma collects the queries of one tick of the event loop, and sends them all from the async scope of the first. So
// the query of one request could run in the block of another, or in none. Prisma has no public way to prevent that.

import type { Block } from "./block";
import { UsageError } from "./errors";
import { currentBlock, runIn } from "./scope";
import { shared } from "./shared";

/** A test may replace the global function with a fake timer later. */
const { setImmediate } = globalThis;

/** Every client of Prisma 7 runs its operations through the tracing helper under this name. */
const TRACING = "V7_PRISMA_INSTRUMENTATION";

interface TracingHelper {
  runInChildSpan(span: { name?: string }, work: () => unknown): unknown;
}

/** What Prisma uses if the application has no tracing. */
const NO_TRACING = {
  isEnabled: () => false,
  getTraceParent: () => "00-10-10-00",
  getActiveContext() {},
  dispatchEngineSpans(_spans: unknown, logs: unknown[] = [], emit?: (log: unknown) => void) {
    for (const log of logs) emit?.(log);
  },
  runInChildSpan: (_span: unknown, work: () => unknown) => work(),
};

/** Gives each operation of a block a tick of its own, in all clients. The application's tracing still works. */
export function watchPrisma(): void {
  if (Object.getOwnPropertyDescriptor(globalThis, TRACING)?.get) return;

  let own = Reflect.get(globalThis, TRACING);
  Object.defineProperty(globalThis, TRACING, {
    configurable: true,
    get: () => ({ helper: apart(own?.helper ?? Reflect.get(globalThis, "PRISMA_INSTRUMENTATION")?.helper) }),
    set(given) {
      own = given;
    },
  });
}

function apart(helper: TracingHelper = NO_TRACING): TracingHelper {
  const block = currentBlock();
  if (!block) return helper;

  const runInChildSpan: TracingHelper["runInChildSpan"] = (span, work) => {
    if (span.name !== "operation") return helper.runInChildSpan(span, work);
    return block.track(async () => {
      await new Promise((resolve) => setImmediate(resolve));
      return runIn({ block }, () => helper.runInChildSpan(span, work));
    });
  };
  return new Proxy(helper, {
    get: (_, name) => (name === "runInChildSpan" ? runInChildSpan : Reflect.get(helper, name)?.bind(helper)),
  });
}

/** The private class in which a client collects its queries. */
interface Loader {
  options: unknown;
  request(query: unknown): unknown;
}

const adapted = shared("prismaLoaders", new WeakSet<object>());

/**
 * Gives each block its own collection of queries, in all clients of this version of Prisma. That also keeps apart the
 * queries that an extension delays beyond their own tick. Returns the client.
 */
export function wrapPrisma<P extends { $extends: unknown }>(client: P): P {
  const prototype: Loader | null = Object.getPrototypeOf(Object(Object(client)._requestHandler?.dataloader));
  if (!prototype?.request) throw new UsageError("wrapPrisma needs a client of Prisma 7. Later versions do not need it");
  if (adapted.has(prototype)) return client;
  adapted.add(prototype);

  const { request } = prototype;
  const loaders = new WeakMap<Block, Map<Loader, Loader>>();
  prototype.request = function (query) {
    const block = currentBlock();
    if (!block) return request.call(this, query);
    const create = (): Loader => Reflect.construct(this.constructor, [this.options]);
    return request.call(loaders.getOrInsert(block, new Map()).getOrInsertComputed(this, create), query);
  };
  return client;
}
