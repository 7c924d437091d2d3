import { BrokerError } from '../base/errors.ts'
import type { TenantId } from '../domain/ids.ts'
import type { Charge } from '../rpc/access/caller-memory.ts'
import { FairPool, remoteHolder } from '../rpc/access/fair-pool.ts'
import type { Receiver, RouteChange, RouteWatch } from './contract.ts'

/** Maximum number of open streams on one node that report subscription changes. */
export const WATCHES_MAX = 64
/**
 * Maximum bytes of unread subscription changes that are buffered for one listener. Above it, that listener's stream
 * fails.
 */
export const WATCH_BYTES_MAX = 2 * 1024 * 1024
/** Estimated memory in bytes of one buffered notification that a subscription changed, not counting its strings. */
const CHANGE_BYTES = 200

export type WatchCharge = Pick<Charge, 'tryAdd'> | undefined

/** Notifies listeners whenever this node applies a change to the cluster's subscriptions. */
export class RouteWatches {
  readonly #watches = new Set<BufferedWatch>()
  readonly #pool = new FairPool({
    capacity: WATCHES_MAX,
    reserve: WATCHES_MAX / 4,
    preemptible: true,
    refusal: `Cannot stream subscription changes: this node already has ${WATCHES_MAX} such streams open or reserved`,
  })

  open(tenant: TenantId, holder = remoteHolder(tenant), charge?: WatchCharge): RouteWatch {
    const share = this.#pool.take(holder, 1, (error) => watch.fail(error))
    const watch: BufferedWatch = new BufferedWatch(tenant, charge, () => {
      share.release()
      this.#watches.delete(watch)
    })
    this.#watches.add(watch)
    return watch
  }

  applied(changes: readonly RouteChange[]): void {
    if (this.#watches.size === 0) return
    for (const watch of this.#watches) for (const change of changes) watch.add(change)
  }

  /**
   * Ends all streams of subscription changes with an error. Called when a replica of the subscription table opens or
   * closes, because the streams could otherwise miss changes.
   */
  interrupt(): void {
    for (const watch of this.#watches) {
      watch.fail(
        new BrokerError(
          'UNAVAILABLE',
          'The stream of subscription changes ended: the node is stopping or reloading its routing table',
        ),
      )
    }
  }
}

class BufferedWatch implements RouteWatch {
  readonly #tenant: TenantId
  readonly #charge: WatchCharge
  readonly #unregister: () => void
  #changes: RouteChange[] = []
  #bytes = 0
  #isOpen = true
  #error: BrokerError | null = null
  #wake: (() => void) | null = null

  constructor(tenant: TenantId, charge: WatchCharge, unregister: () => void) {
    this.#charge = charge
    this.#tenant = tenant
    this.#unregister = unregister
  }

  add(change: RouteChange): void {
    if (!this.#isOpen || change.tenant !== this.#tenant) return
    const bytes = CHANGE_BYTES + change.filter.length + nameLength(change.receiver)
    if (this.#bytes + bytes > WATCH_BYTES_MAX || this.#charge?.tryAdd(bytes) === false) {
      const why = `the caller reads too slowly, and ${this.#bytes} bytes of changes are waiting`
      return this.fail(new BrokerError('OVERLOADED', `The stream of subscription changes ended: ${why}`))
    }
    this.#bytes += bytes
    this.#changes.push(change)
    this.#wake?.()
  }

  async next(): Promise<RouteChange[] | null> {
    if (this.#isOpen && this.#changes.length === 0) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
      this.#wake = null
    }
    if (this.#error !== null) throw this.#error
    if (!this.#isOpen) return null
    const changes = this.#changes
    this.#changes = []
    this.#charge?.tryAdd(-this.#bytes)
    this.#bytes = 0
    return changes
  }

  fail(error: BrokerError): void {
    this.#error = error
    this.close()
  }

  close(): void {
    this.#isOpen = false
    this.#changes = []
    this.#unregister()
    this.#wake?.()
  }
}

function nameLength(receiver: Receiver): number {
  if (receiver.kind === 'inbox') return receiver.inbox.length
  if (receiver.kind === 'plugin') return receiver.broker.length + receiver.receiver.length
  return receiver.kind === 'group' ? receiver.group.length : 0
}
