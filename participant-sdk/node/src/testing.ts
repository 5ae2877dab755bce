import { shared } from "./shared";

export const testing = shared("testing", { isWithoutGateway: false });

/** Lets this process commit its databases one after the other, with ordinary commits. Call it only in tests. */
export function withoutGateway(isOn = true): void {
  testing.isWithoutGateway = isOn;
}
