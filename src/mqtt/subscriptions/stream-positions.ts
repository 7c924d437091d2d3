import { isTemporary } from '../../base/errors.ts'
import type { SessionHandle } from '../../inbox/index.ts'
import type { StreamPosition } from '../../stream/index.ts'
import type { Dependencies } from '../dependencies.ts'
import type { StreamSubscription } from './stream-subscription.ts'

/** Acknowledgements are collected for this long. After a node's crash, their records may be sent again. */
const WRITE_DELAY_MS = 250
/** The interval for a position that moves only past records that do not match. */
const IDLE_WRITE_MS = 300_000

export type PositionDependencies = Dependencies<'clock' | 'inbox' | 'log'>

/** Writes the positions of a client's stream subscriptions to its persistent session. */
export class PositionWriter {
  readonly #owner: SessionHandle
  readonly #subscriptions: ReadonlyMap<string, StreamSubscription>
  readonly #deps: PositionDependencies
  #cancelTimer: () => void
  #state: 'idle' | 'due' | 'writing' | 'closed' = 'idle'
  /** True if a record was settled since the pending write read the positions. */
  #isStale = false

  constructor(
    owner: SessionHandle,
    subscriptions: ReadonlyMap<string, StreamSubscription>,
    deps: PositionDependencies,
  ) {
    this.#owner = owner
    this.#subscriptions = subscriptions
    this.#deps = deps
    this.#cancelTimer = this.#writeAfter(IDLE_WRITE_MS)
  }

  advanced(): void {
    this.#isStale = true
    if (this.#state !== 'idle') return
    this.#state = 'due'
    this.#cancelTimer()
    this.#cancelTimer = this.#writeAfter(WRITE_DELAY_MS)
  }

  /** Proposes the final positions. A session's commands are applied in order, so they precede the detach. */
  close(): void {
    this.#state = 'closed'
    this.#cancelTimer()
    void this.#writeAll()
  }

  #writeAfter(delayMs: number): () => void {
    return this.#deps.clock.after(delayMs, () => {
      this.#state = 'writing'
      void this.#writeAll().then(() => this.#written())
    })
  }

  #written(): void {
    if (this.#state === 'closed') return
    this.#state = this.#isStale ? 'due' : 'idle'
    this.#cancelTimer = this.#writeAfter(this.#isStale ? WRITE_DELAY_MS : IDLE_WRITE_MS)
  }

  #writeAll(): Promise<unknown> {
    this.#isStale = false
    return Promise.all([...this.#subscriptions.values()].map((subscription) => this.#write(subscription)))
  }

  async #write(subscription: StreamSubscription): Promise<void> {
    const { filter, reader, stored } = subscription
    const position = reader.position()
    if (samePosition(position, stored)) return
    try {
      await this.#deps.inbox.advance(this.#owner, filter, position)
      subscription.stored = position
    } catch (error) {
      if (!isTemporary(error)) return // The session has ended, or belongs to another connection.
      this.#isStale = true
      if (this.#state !== 'closed') return
      const { tenant, inbox: clientId } = this.#owner
      this.#deps.log.warn(
        { err: error, tenant, clientId, filter },
        'Cannot store the position of a stream subscription: acknowledged records may be sent again',
      )
    }
  }
}

function samePosition(a: StreamPosition, b: StreamPosition): boolean {
  return a.id === b.id && a.offsets.every((offset, partition) => offset === b.offsets[partition])
}
