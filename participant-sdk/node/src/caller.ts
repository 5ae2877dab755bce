// Calls other services from inside a block (a call of transaction() or join()), so that their work joins the transaction.

import type { Block } from "./block";
import { databases, firstDatabase } from "./database";
import { TransactionAborted } from "./errors";
import { currentBlock, outside } from "./scope";
import { activeTraceparent } from "./trace";

export interface ServiceResponse {
  /** As in HTTP, 400 or more means that the service has refused. */
  status: number;
  headers: { get(name: string): string | null | undefined };
}

/**
 * Like `fetch`, but inside a block the called service's work becomes part of the transaction, and redirects are not
 * followed.
 */
export async function fetchInTransaction(input: string | URL | Request, init?: RequestInit): Promise<Response> {
  if (!currentBlock()) return fetch(input, init);

  return callService(({ traceparent, ...ours }) => {
    const headers = new Headers(init?.headers ?? (input instanceof Request ? input.headers : undefined));
    for (const [name, value] of Object.entries(ours)) headers.set(name, value);

    // Leave the traceparent header out if OpenTelemetry is active. Its instrumentation of fetch appends one later, and
    // a header with two values is invalid.
    if (traceparent && !headers.has("traceparent") && !activeTraceparent()) headers.set("traceparent", traceparent);

    // Do not follow redirects. That would lose the first response's header, which lists the service's branches, and
    // would send the transaction's context to another address.
    return outside(() => fetch(input, { ...init, headers, redirect: "manual" }));
  });
}

/**
 * Calls a service over any transport. `send` must add the given headers to its request, and must return the response
 * even if that is an error response.
 */
export async function callService<R extends ServiceResponse>(
  send: (headers: Record<string, string>) => Promise<R>,
): Promise<R> {
  const block = currentBlock();
  if (!block) return send({});
  const { transaction } = block;

  return block.track(async () => {
    // The context comes from a database. In tests without a gateway there is none, so the call passes nothing on.
    const needsBranch = () => !transaction.context && transaction.isEmpty && (databases.size || !transaction.mayBypass);
    await transaction.enqueue(async () =>
      needsBranch() ? transaction.enter(firstDatabase()) : transaction.makeGlobal(),
    );
    block.check();
    if (!transaction.context) return send({});

    const traceparent = activeTraceparent() ?? transaction.options.traceparent;
    try {
      const response = await send({ "pactum-context": `${transaction.context}`, ...(traceparent && { traceparent }) });
      accept(block, response);
      return response;
    } finally {
      transaction.upToDate = undefined;
    }
  });
}

function accept(block: Block, { status, headers }: ServiceResponse): void {
  const { transaction } = block;

  const aborted = headers.get("pactum-aborted");
  if (typeof aborted === "string") {
    transaction.wasAbortedByService = true;
    const isConflict = aborted.split(";")[0] === "conflict";
    throw transaction.doom(new TransactionAborted(`a called service has aborted: ${aborted}`, { isConflict }));
  }

  const enlisted = headers.get("pactum-enlisted");
  if (enlisted) {
    block.enlist(enlisted);
  } else if (!(status >= 400)) {
    const reason = `a service has answered ${status} without joining the transaction, and may have committed alone`;
    throw transaction.doom(new TransactionAborted(reason));
  }
}
