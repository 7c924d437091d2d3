import type { Engine } from '../../engine/engine.ts'
import type { Coprocessor } from '../../range/coprocessor.ts'

/** Calls `read` once the keys that the query scans are cached, or immediately if no prefetch is needed. */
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
    // An invalid query is rejected later, when it is executed.
  }
  if (fetched) void fetched.then(read)
  else read()
}
