import { compareBytes, FIRST_KEY } from '../../engine/bytes.ts'
import type { ReplicaId } from '../../raft/index.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'
import type { Verification } from './contract.ts'
import type { ReplicaScrub } from './replica-scrub.ts'

type Source = Pick<ReplicaHandle, 'group' | 'halted'> & { readonly scrub: ReplicaScrub }

/**
 * Verifies the source of a snapshot whose cursors have just been opened. Damage in them is then either found, or
 * overwritten by a log entry that the receiver applies too. If no other replica responds, the snapshot is still sent:
 * the range needs it to regain its quorum or its redundancy.
 */
export class SnapshotCheck {
  readonly #source: Source
  readonly #verification: Verification
  /** A receiver deletes its data when it accepts the offer, so one that has data gets no offer until all is verified. */
  readonly #replacesData: boolean

  constructor(source: Source, to: ReplicaId, progressed: () => void) {
    const { group, scrub } = source
    this.#source = source
    this.#replacesData =
      !group.config.learners.includes(to) || group.peers().some(({ id, match }) => id === to && match > 0)
    scrub.audit.checkMetadata()
    this.#verification = scrub.compare([{ start: FIRST_KEY }], progressed)
  }

  /** Why the snapshot must be cancelled, or null. */
  get failure(): string | null {
    return (
      this.#source.halted ??
      (this.#verification.outcome === 'failed' ? 'the range changed before it was verified' : null)
    )
  }

  /** Whether the range has other voters, but they have not confirmed the data. */
  get lacksWitness(): boolean {
    return this.#verification.outcome !== 'agreed' && !this.#source.group.singleVoter
  }

  get verifiedBytes(): number {
    return this.#verification.bytes
  }

  /** See `SenderOptions.isVerified`. */
  allows(key: Uint8Array | null): boolean {
    const { outcome, position } = this.#verification
    if (outcome !== null) return outcome !== 'failed'
    return !this.#replacesData && key !== null && compareBytes(key, position) < 0
  }

  close(): void {
    this.#verification.cancel()
  }
}
