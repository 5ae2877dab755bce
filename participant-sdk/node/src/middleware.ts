import type { IncomingMessage, ServerResponse } from "node:http";
import { HeldResponse } from "./held-response";
import { isContext, type JoinOptions, join } from "./join";
import { currentBlock, runIn, scopes } from "./scope";
import { testing } from "./testing";

/** Without a gateway, callers send no context. This one names no transaction, and leaves 30 s. */
const CONTEXT_OF_TESTS = "0-0-30000";

/** Thrown to roll back the handler's database work when the handler has responded with a status of 400 or more. */
const REFUSAL = Symbol();

/**
 * Returns middleware for Express or node:http, which runs `next` in the calling service's transaction. The handler can
 * work in that transaction until it ends its response. The response is sent once the work is prepared for the commit.
 */
export function joinCaller(options: Pick<JoinOptions, "isolation"> = {}) {
  return (request: IncomingMessage, response: ServerResponse, next: () => unknown): void => {
    const context = request.headers["pactum-context"] ?? (testing.isWithoutGateway && CONTEXT_OF_TESTS);
    if (!isContext(context)) {
      response.writeHead(400, { "content-type": "text/plain" }).end("The request needs a valid pactum-context.\n");
      return;
    }

    const held = new HeldResponse(response);
    const handle = async () => {
      // Run the request's event listeners in the async scope of the transaction. They would otherwise run in the async
      // scope of the socket, and their statements would commit outside the transaction.
      const block = currentBlock();
      const { emit } = request;
      request.emit = (...event: unknown[]) => scopes.run({ block }, () => Reflect.apply(emit, request, event));

      // The handler's part of the transaction ends when the response ends, or when the handler fails. Do not wait for
      // the handler to return, because it may itself be waiting for its response to be sent.
      const handled = runIn({ block }, next).then(
        () => held.ended,
        (error) => Promise.reject(block?.transaction.doom(error)),
      );
      if ((await Promise.race([held.ended, handled])) >= 400) throw REFUSAL;
    };

    join(context, handle, { ...options, traceparent: request.headers.traceparent?.toString() })
      .then((joined) => {
        if (joined.ok || joined.error === REFUSAL) return held.send(joined.headers);
        console.error("pactum: the work of a request was rolled back:", joined.error);
        held.fail(joined.headers);
      })
      .catch((error) => {
        console.error("pactum: a response could not be sent:", error);
        response.destroy();
      });
  };
}
