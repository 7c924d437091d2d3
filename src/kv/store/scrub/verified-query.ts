import { BrokerError } from '../../../base/errors.ts'
import type { QueryCallback, QueryRequest } from '../../client/transport.ts'
import type { Replica } from '../replica/replica.ts'
import { RecordingReader } from './recording-reader.ts'

/**
 * Executes a query on the leader, and responds once other replicas have confirmed what it read. If they do not, the
 * client retries, and reaches the next leader if this one was outvoted.
 */
export function executeVerified(
  { id, range, queries, scrub }: Replica,
  request: QueryRequest<unknown>,
  nowMs: number,
  answer: QueryCallback<unknown>,
): void {
  const reader = new RecordingReader(range.reader)
  const verify: QueryCallback<unknown> = (error, result) => {
    const spans = reader.spans()
    if (error !== null || spans.length === 0) return answer(error, result)
    scrub.compare(spans, ({ outcome }) => {
      if (outcome === null) return
      if (outcome === 'agreed' || outcome === 'alone') return answer(null, result)
      const reason = range.halted ?? range.dispute ?? 'no other replica has confirmed the data'
      answer(new BrokerError('UNAVAILABLE', `Cannot verify a read of range "${id}": ${reason}`), null)
    })
  }
  queries.execute(request, nowMs, verify, reader)
}
