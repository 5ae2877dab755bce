import { holdLibraryHooks } from "./library-hooks";
import { watchPrisma } from "./prisma";
import { watchDriver } from "./strays";

let isWatching = false;

/** Adapts the libraries that need no setup by the application. This comes before each outermost block. */
export function watchLibraries(): void {
  watchPrisma();
  if (isWatching) return;
  isWatching = true;
  watchDriver();
  holdLibraryHooks();
}
