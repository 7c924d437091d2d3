/** Sends the result of a query of fields as server-sent events or as CSV. */

import type { SinkOf } from '../../api/define-route.ts'
import { problemOfError } from '../../api/problems.ts'
import type { Logger } from '../../base/logging.ts'
import { endIfInvariant } from '../../base/net/fault-boundary.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { FieldsCsv } from '../../stream/fields/csv.ts'
import type { Gap } from '../../stream/fields/rows.ts'
import type { FieldQuery } from './field-queries.ts'
import type { FIELD_EVENTS } from './schemas.ts'

const PROGRESS_MS = 500
/** A download without new rows sends a byte this often, because the node and proxies close idle connections after 60 s. */
export const KEEPALIVE_MS = 20_000
/** The bytes that a download holds back for that. They last for more than five hours. */
const RESERVE_BYTES = 1_024

/** Never rejects. It waits for the client after each event, so that the sink drops none. */
export async function sendEvents(
  query: FieldQuery,
  sink: SinkOf<typeof FIELD_EVENTS>,
  { clock, log, names }: { clock: Clock; log: Logger; names: Pick<NodeNames, 'replaceIds'> },
  onRows?: (bytes: number) => void,
): Promise<void> {
  const send: (...event: Parameters<typeof sink.send>) => Promise<void> = async (event, data) => {
    if (!sink.send(event, data)) query.close()
    await sink.waitForDrain()
  }
  const reported = new Set<Gap>()
  const reportGaps = async () => {
    for (const cause of query.scan.gaps) {
      if (!reported.has(cause)) await send('gap', { cause })
      reported.add(cause)
    }
  }
  try {
    await send('start', query.start)
    await reportGaps()
    let progressDueMs = clock.monotonic() + PROGRESS_MS
    for (let rows = await query.next(); rows !== null; rows = await query.next()) {
      await reportGaps()
      if (rows.length > 0) {
        onRows?.(Buffer.byteLength(JSON.stringify(rows)))
        await send('rows', { rows })
      }
      if (clock.monotonic() < progressDueMs) continue
      await send('progress', query.scan.progress())
      progressDueMs = clock.monotonic() + PROGRESS_MS
    }
    sink.send('end', query.scan.totals)
  } catch (error) {
    endIfInvariant(error)
    const problem = problemOfError(error)
    if (problem === null) log.error({ err: error }, 'Query of stream fields failed with an unexpected error')
    const message = problem?.detail ?? "The query failed with an unexpected error: see the node's log"
    sink.send('error', { code: problem?.code ?? 'INTERNAL', message: names.replaceIds(message) })
  } finally {
    query.close()
    sink.end()
  }
}

/**
 * CSV has no comment that could keep a connection alive. The last bytes are therefore held back, and released one at a
 * time while there are no rows. Only when they run out is an empty line sent, which then falls between two rows.
 */
export async function* csvChunks(
  query: FieldQuery,
  csv: FieldsCsv,
  clock: Clock,
  onRows?: (bytes: number) => void,
): AsyncGenerator<Uint8Array> {
  let held = Buffer.from(csv.header())
  let keepaliveDueMs = clock.monotonic()
  for (let rows = await query.next(); rows !== null; rows = await query.next()) {
    if (rows.length > 0) {
      const added = Buffer.from(csv.rows(rows))
      onRows?.(added.length)
      held = Buffer.concat([held, added])
    }
    if (held.length <= RESERVE_BYTES && clock.monotonic() < keepaliveDueMs) continue
    const length = Math.max(1, held.length - RESERVE_BYTES)
    yield held.length === 0 ? Buffer.from('\n') : held.subarray(0, length)
    held = held.subarray(length)
    keepaliveDueMs = clock.monotonic() + KEEPALIVE_MS
  }
  held = Buffer.concat([held, Buffer.from(csv.footer(query.scan.gaps))])
  if (held.length > 0) yield held
}
