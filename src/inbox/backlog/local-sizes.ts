import { isConnectorInbox, parseConnectorInbox } from '../../domain/connector-inbox.ts'
import { isDeadLetterInbox } from '../../domain/dead-letter-inbox.ts'
import type { InboxId } from '../../domain/ids.ts'
import type { BacklogName } from '../../domain/space-ceiling.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { storedBytes } from '../queue/store/queue-record.ts'
import { GROUP_MARK, keyOf, ownerNameOf, parseStart } from '../store/schema.ts'
import { type BacklogIndex, tenantOf } from './backlog-index.ts'
import { QUEUE_KINDS } from './types.ts'

/** The sizes of the queues in this node's replicas that the tenants' usage does not show. Dead letters count. */
export class LocalQueueSizes {
  readonly #index: BacklogIndex
  /** The bytes of each partition of a connector that stores anything, by its storage name. */
  readonly #connectors = new Map<string, number>()

  constructor(index: BacklogIndex) {
    this.#index = index
  }

  /** @param isScanning true if a scan may yet find an older size, so that a 0 must be remembered */
  setConnector(name: string, bytes: number, isScanning = false): void {
    if (bytes === 0 && !isScanning) this.#connectors.delete(name)
    else this.#connectors.set(name, bytes)
  }

  /** Adds a partition that a scan has found. The scan reads a snapshot, so a change since then is newer. */
  foundConnector(name: string, bytes: number): void {
    if (!this.#connectors.has(name)) this.setConnector(name, bytes)
  }

  deleteWithin(bounds: Bounds): void {
    for (const name of this.#connectors.keys()) if (within(keyOf(name), bounds)) this.#connectors.delete(name)
  }

  connectors(): { tenant: string; bytes: number }[] {
    return Array.from(this.#connectors, ([name, bytes]) => ({ tenant: tenantOf(name), bytes }))
  }

  /** Returns a tenant's dead-letter queues. The `id` of each is its inbox. */
  deadLettersOf(tenant: string): (BacklogName & { id: string; bytes: number })[] {
    return this.#index.within({}, 'dead-letters', tenant).map(({ name, state }) => {
      const { inbox } = parseStart(keyOf(name))
      return { ...backlogNameOf(inbox), id: inbox, bytes: storedBytes(state) }
    })
  }

  /** Returns a tenant's largest queue. Each partition counts by itself, because each applies the ceiling by itself. */
  largestOf(tenant: string): (BacklogName & { bytes: number }) | null {
    let largest = { name: '', bytes: 0 }
    for (const [name, bytes] of this.#connectors)
      if (bytes > largest.bytes && tenantOf(name) === tenant) largest = { name, bytes }
    for (const { name, state } of QUEUE_KINDS.flatMap((kind) => this.#index.within({}, kind, tenant)))
      if (storedBytes(state) > largest.bytes) largest = { name, bytes: storedBytes(state) }
    if (largest.bytes === 0) return null
    return { ...backlogNameOf(parseStart(keyOf(largest.name)).inbox), bytes: largest.bytes }
  }
}

export function backlogNameOf(inbox: InboxId): BacklogName {
  if (isConnectorInbox(inbox)) return { kind: 'connector', name: parseConnectorInbox(inbox).name }
  if (isDeadLetterInbox(inbox)) return { kind: 'dead-letters', name: ownerNameOf(inbox) }
  return { kind: inbox.startsWith(GROUP_MARK) ? 'group' : 'session', name: ownerNameOf(inbox) }
}
