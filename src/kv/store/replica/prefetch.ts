import type { Engine } from '../../engine/engine.ts'
import type { Coprocessor } from '../../range/coprocessor.ts'

/** Calls `read` when what the query scans is in memory; at once where the engine sees no need, or it scans nothing. */
export function whenPrefetched<Query>(
  engine: Engine,
  { service, scanOf }: Pick<Coprocessor<never, unknown, Query, unknown, unknown>, 'service' | 'scanOf'>,
  query: Query,
  read: () => void,
): void {
  let fetched: Promise<void> | null | undefined
  try {
    const scan = scanOf?.(query)
    fetched = scan && engine.prefetch?.(service, scan)
  } catch {
    // A query that makes no sense is refused where it is read.
  }
  if (fetched) void fetched.then(read)
  else read()
}
