import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'

/**
 * Caches the presumed leader of each range, learned from error responses that name the leader. If none is known it
 * tries the replicas in rotation, so that one failed replica does not block the client.
 */
export class LeaderCache {
  readonly #leaders = new Map<string, string>()

  /** Returns the store to send the range's requests to. */
  of({ id, replicas }: RangeDescriptor): string {
    return this.#leaders.get(id) ?? firstVoter(replicas)
  }

  /** Records the leader that a redirect error names. Returns true if that changed the cache. */
  learn(error: BrokerError | null): boolean {
    const { range, leader } = (error?.hint ?? {}) as { range?: string; leader?: string | null }
    if (range === undefined || leader === undefined || leader === null) return false
    if (this.#leaders.get(range) === leader) return false
    this.#leaders.set(range, leader)
    return true
  }

  /** Picks the next target after `target` did not respond: `leader` if that is known, and otherwise the next replica. */
  onTimeout(descriptor: RangeDescriptor, target: string, leader: string | null): void {
    if (leader === null) this.tryNextReplica(descriptor, null, target)
    else this.#leaders.set(descriptor.id, leader)
  }

  /**
   * Makes the range's next replica the target of requests, because the presumed leader did not respond or knows no
   * leader. Does nothing if the request went to an earlier `target`, so that many failed requests rotate only once.
   */
  tryNextReplica(descriptor: RangeDescriptor, error: Error | null, target = this.of(descriptor)): void {
    const { id, replicas } = descriptor
    if (replicas.length === 0 || (error instanceof BrokerError && !suggestsWrongLeader(error))) return
    if (target !== this.of(descriptor)) return
    const at = replicas.findIndex(({ store }) => store === target)
    this.#leaders.set(id, replicas[(at + 1) % replicas.length]!.store)
  }
}

/**
 * Whether a request that failed with this error should be tried on another replica. False if the error shows that the
 * range's actual leader rejected the request.
 */
export function suggestsWrongLeader({ code }: BrokerError): boolean {
  return code !== 'OVERLOADED' && code !== 'EPOCH_MISMATCH' && code !== 'SEQUENCE_GAP' && ERRORS[code].retry !== 'never'
}

function firstVoter(replicas: RangeDescriptor['replicas']): string {
  return (replicas.find(({ role }) => role === 'voter') ?? replicas[0])?.store ?? ''
}

/**
 * Returns the error code for a call that timed out: NO_QUORUM if the last replica contacted knew no leader, otherwise
 * TIMEOUT.
 */
export function timeoutCode(last: Error | null): 'NO_QUORUM' | 'TIMEOUT' {
  if (!(last instanceof BrokerError) || last.code !== 'NOT_LEADER') return 'TIMEOUT'
  return (last.hint as { leader?: string | null } | null)?.leader == null ? 'NO_QUORUM' : 'TIMEOUT'
}
