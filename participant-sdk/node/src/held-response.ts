import type { ServerResponse } from "node:http";
import { ignore } from "./errors";

const SENDING_METHODS = ["writeHead", "flushHeaders", "write", "end"] as const;

/**
 * Holds an HTTP response in memory until the handler's database work is prepared for the commit. Node has no event
 * before a response is sent, so this class replaces the response's sending methods.
 */
export class HeldResponse {
  /** Resolves with the status when the handler ends the response. */
  readonly ended: Promise<number>;
  readonly #response: ServerResponse;
  /** The response's original `end`. It bypasses later middleware, such as compression, which ignores a second `end`. */
  readonly #end: () => void;
  readonly #calls: (() => void)[] = [];
  #status: number | undefined;
  #state: "holding" | "complete" | "passing" = "holding";

  constructor(response: ServerResponse) {
    this.#response = response;
    this.#end = response.end.bind(response);

    // Report the headers as sent once the handler has begun its response. Error handlers read `headersSent` to decide
    // whether they can still send a response of their own.
    Object.defineProperty(response, "headersSent", { configurable: true, get: () => this.#status !== undefined });

    this.ended = new Promise((resolve, reject) => {
      for (const method of SENDING_METHODS) this.#hold(method, resolve);
      response.once("close", () => reject(new Error("the connection was closed before the response")));
    });
    // Avoid an unhandled rejection: if the transaction cannot be joined, nothing else awaits this promise.
    this.ended.catch(ignore);
  }

  #hold(method: (typeof SENDING_METHODS)[number], onEnd: (status: number) => void): void {
    const response = this.#response;
    const original = response[method];

    Reflect.set(response, method, (...parameters: unknown[]) => {
      if (this.#state === "passing") return Reflect.apply(original, response, parameters);

      // Call the write's callback now, because a handler may wait for it before writing more. Copy the data, because
      // the handler may then reuse its buffer.
      if (method === "write" && typeof parameters.at(-1) === "function") {
        process.nextTick(parameters.pop() as () => void);
        if (parameters[0] instanceof Uint8Array) parameters[0] = Buffer.from(parameters[0]);
      }

      this.#status ??= method === "writeHead" ? Number(parameters[0]) : response.statusCode;
      if (this.#state === "holding") this.#calls.push(() => Reflect.apply(original, response, parameters));
      if (method === "end") {
        this.#state = "complete";
        onEnd(this.#status);
      }
      return method === "write" ? true : response;
    });
  }

  /** Sends what the handler has written. */
  send(headers: Record<string, string>): void {
    this.#stopHolding(this.#status ?? 500, headers);
    for (const call of this.#calls) call();
  }

  /** Sends status 500 instead of what the handler has written. */
  fail(headers: Record<string, string>): void {
    for (const name of this.#response.getHeaderNames()) this.#response.removeHeader(name);
    this.#stopHolding(500, headers);
    this.#end();
  }

  #stopHolding(status: number, headers: Record<string, string>): void {
    this.#state = "passing";
    Reflect.deleteProperty(this.#response, "headersSent");

    this.#response.statusCode = status;
    for (const [name, value] of Object.entries(headers)) this.#response.setHeader(name, value);
  }
}
