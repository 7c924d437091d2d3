import type { Publication } from './publication.ts'
import type { DedupKey } from './publish-completion.ts'

/**
 * Prepares a numbered message for the receivers that have no queue. An older node cannot read the number, and so could
 * not recognize a repeat. Until the feature gate `repeat-filter` is open, a known repeat therefore goes only to queues.
 */
export function identify(publication: Publication, dedup: NonNullable<DedupKey>, isGateOpen: boolean): void {
  const { publisher, number, floor = 0, repeated, isTakenOver = false, isState = false } = dedup
  publication.isForQueuesOnly = repeated && !isGateOpen
  if (isGateOpen && !isState) publication.identity = { publisher, number, floor, mayBeRepeat: repeated || isTakenOver }
}
