/**
 * A broken invariant. It always means a bug in the broker, never bad input from a user or the network. It stops the
 * process, because a broker that continues after one may lose acknowledged data.
 */
export class InvariantError extends Error {
  override name = 'InvariantError'
}

/** Throws {@link InvariantError} unless `condition` holds. Never used on input from the wire. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new InvariantError(message)
}

/**
 * Call this in the default branch of a switch over a union, so that an unhandled member of the union is a compile
 * error.
 */
export function unreachable(value: never): never {
  throw new InvariantError(`Unreachable: ${JSON.stringify(value)}`)
}
