/**
 * Keeps a topic's order when a persistent session's subscription is lowered to QoS 0. The next message then bypasses the
 * queue, and must wait for the write of the previous one.
 */
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { Insert, InsertTarget } from '../contract.ts'

/** The writes of one message to its queues. */
export class PendingWrite {
  readonly tenant: TenantId
  readonly topic: string
  readonly targets: readonly InsertTarget[]
  hasEnded = false
  #callbacks: (() => void)[] | null = null

  constructor(tenant: TenantId, topic: string, targets: readonly InsertTarget[]) {
    this.tenant = tenant
    this.topic = topic
    this.targets = targets
  }

  whenEnded(callback: () => void): void {
    if (this.hasEnded) callback()
    else (this.#callbacks ??= []).push(callback)
  }

  end(): void {
    this.hasEnded = true
    if (this.#callbacks !== null) for (const callback of this.#callbacks.splice(0)) callback()
  }
}

/** The sessions that store an earlier message on a topic, but not the current one. */
export interface Lowered {
  readonly write: PendingWrite
  readonly inboxes: ReadonlySet<InboxId>
}

/** The latest write in flight on each topic. */
export class TopicWrites {
  /** By tenant and topic, because a joined key would be built and hashed for each message. */
  readonly #latest = new Map<TenantId, Map<string, PendingWrite>>()

  /** Call this before {@link begin}. Returns null in the usual case that no session has changed. */
  lowered(tenant: TenantId, { message, targets }: Insert): Lowered | null {
    if (message.qos === 0 || this.#latest.size === 0 || targets.every(isStored)) return null
    const write = this.#latest.get(tenant)?.get(message.topic)
    if (write === undefined || write.targets === targets) return null
    const inboxes = new Set(write.targets.filter(isStored).map(({ inbox }) => inbox))
    for (const target of targets) if (isStored(target)) inboxes.delete(target.inbox)
    return { write, inboxes }
  }

  /** Returns null for a message that no later one can pass. A later message waits for a whole broadcast anyway. */
  begin(tenant: TenantId, { message, targets, isSlice }: Insert): PendingWrite | null {
    if (isSlice || targets[0]?.standing || !targets.some(isStored)) return null
    const write = new PendingWrite(tenant, message.topic, targets)
    const topics = this.#latest.get(tenant)
    if (topics === undefined) this.#latest.set(tenant, new Map([[write.topic, write]]))
    else topics.set(write.topic, write)
    return write
  }

  end(write: PendingWrite): void {
    const topics = this.#latest.get(write.tenant)
    if (topics?.get(write.topic) === write) topics.delete(write.topic)
    if (topics?.size === 0) this.#latest.delete(write.tenant)
    write.end()
  }
}

function isStored({ qos }: InsertTarget): boolean {
  return qos > 0
}
