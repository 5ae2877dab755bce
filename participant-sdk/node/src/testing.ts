import { shared } from "./shared";

export const testing = shared("testing", { isWithoutGateway: false });

/**
 * Lets pools lead to their databases directly. Such databases commit one after the other, so call it only in tests.
 * Transactions at a gateway stay atomic.
 */
export function withoutGateway(isOn = true): void {
  testing.isWithoutGateway = isOn;
}
