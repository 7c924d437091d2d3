import type { Clock } from '../base/clock.ts'
import type {
  ConnectorBacklog,
  ConnectorInboxes,
  ConnectorInboxSetup,
  ConnectorInboxState,
  ConnectorOwnerRequest,
  InboxKey,
  SessionHandle,
} from './contract.ts'
import type { InboxRanges } from './feed/types.ts'
import type { SessionOwnership } from './session-ownership.ts'
import type { Response } from './store/command.ts'
import { NEVER_SECONDS } from './store/records.ts'
import { inboxStart } from './store/schema.ts'

/** Interval in ms at which a node checks whether a connector's full queue accepts messages again. */
const PROBE_MS = 100

/**
 * Placeholder limits for opening a connector's queue. The command requires limits, but a connector's queue ignores them
 * and keeps its configured ones.
 */
const UNUSED_LIMITS = { messagesMax: 0, bytesMax: 0, dropPolicy: 'newest', filtersMax: 0 } as const

/**
 * The client for the stored queues of connectors. It sends each operation as a command to the range that stores the
 * queue, and remembers which queues are full.
 */
export class ConnectorInboxClient implements ConnectorInboxes {
  readonly #ranges: InboxRanges
  readonly #ownership: SessionOwnership
  readonly #clock: Clock
  readonly #node: string
  /**
   * The queues that are known to be full. Each value cancels the timer that next checks whether the queue has space.
   */
  readonly #full = new Map<string, () => void>()
  #isClosed = false

  constructor(parts: { ranges: InboxRanges; ownership: SessionOwnership; clock: Clock; node: string }) {
    this.#ranges = parts.ranges
    this.#ownership = parts.ownership
    this.#clock = parts.clock
    this.#node = parts.node
  }

  async configure({ tenant, inbox }: InboxKey, setup: ConnectorInboxSetup): Promise<ConnectorInboxState | null> {
    const key = inboxStart(tenant, inbox)
    return stateOf(await this.#ranges.mutate(key, { type: 'configure', key, ...setup }))
  }

  async retire({ tenant, inbox }: InboxKey): Promise<ConnectorInboxState | null> {
    const key = inboxStart(tenant, inbox)
    return stateOf(await this.#ranges.mutate(key, { type: 'retire', key }))
  }

  async attach(request: ConnectorOwnerRequest): Promise<SessionHandle> {
    const { tenant, inbox, connection } = request
    const { incarnation, attachment } = await this.#ownership.attach(
      {
        type: 'attach',
        key: inboxStart(tenant, inbox),
        connection,
        node: this.#node,
        cleanStart: false,
        expirySeconds: NEVER_SECONDS,
        will: null,
        user: '',
        address: '',
        protocol: 5,
        limits: UNUSED_LIMITS,
      },
      request,
    )
    return { tenant, inbox, incarnation, connection, attachment }
  }

  async backlog({ tenant, inbox }: InboxKey): Promise<ConnectorBacklog | null> {
    const key = inboxStart(tenant, inbox)
    return (await this.#ranges.query(key, { type: 'backlog', key })) as ConnectorBacklog | null
  }

  isFull(key: InboxKey): boolean {
    return this.#full.size > 0 && this.#full.has(nameOf(key))
  }

  markFull(key: InboxKey): void {
    if (!this.isFull(key)) this.#probeLater(key)
  }

  close(): void {
    this.#isClosed = true
    for (const cancel of this.#full.values()) cancel()
  }

  #probeLater(key: InboxKey): void {
    if (this.#isClosed) return
    const cancel = this.#clock.after(PROBE_MS, () => void this.#probe(key))
    this.#full.set(nameOf(key), cancel)
  }

  async #probe(key: InboxKey): Promise<void> {
    // If the state of the connector's queue cannot be read, stop treating the queue as full. The next insert then goes
    // to storage, so that its caller gets the real error instead of "queue full".
    const backlog = await this.backlog(key).catch(() => null)
    if (backlog?.refuses) this.#probeLater(key)
    else this.#full.delete(nameOf(key))
  }
}

function nameOf({ tenant, inbox }: InboxKey): string {
  return `${tenant}\0${inbox}`
}

function stateOf(response: Response): ConnectorInboxState | null {
  return typeof response === 'object' && response.type === 'configured' ? response : null
}
