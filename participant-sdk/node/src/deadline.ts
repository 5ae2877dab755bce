import { TransactionAborted } from "./errors";

/** Waits for the promise, and rejects when the deadline passes. The deadline is a value of `performance.now()`. */
export function waitUntil<T>(deadline: number, subject: string, promise: Promise<T>): Promise<T> {
  if (deadline === Infinity) return promise;
  return new Promise((resolve, reject) => {
    const expire = () => reject(new TransactionAborted(`timeout while waiting for ${subject}`));
    const timer = setTimeout(expire, Math.max(0, deadline - performance.now()));
    promise.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
