/**
 * Whether a value is a promise. `instanceof` would miss the results of `async` functions in a program that embeds the
 * broker and replaces the global `Promise`, as zone.js and some users of Bluebird do.
 */
export function isPromise(value: unknown): value is PromiseLike<unknown> {
  return typeof value === 'object' && value !== null && typeof (value as { then?: unknown }).then === 'function'
}
