/**
 * Moves retained presence states to their current topics. Release fa4c17ad wrote the control characters of a client id
 * into the topic, and such a state stays there for as long as its client is connected.
 */
import type { Clock } from '../base/clock.ts'
import type { TenantId } from '../base/ids.ts'
import type { Logger } from '../base/logging.ts'
import { type Message, NO_BYTES } from '../base/message.ts'
import { PRESENCE_PREFIX, presenceStateOf, presenceTopic, withCurrentTopic } from '../base/presence.ts'
import { isValidTopicName } from '../base/topic.ts'
import type { RangeDescriptor } from '../kv/range/coprocessor.ts'
import { PAGE_MESSAGES_MAX, type Retain, topicKey } from '../retain/index.ts'

/** The repair checks for unscanned ranges at an interval that doubles, because leaders change mostly after a start. */
const CHECK_MS_MIN = 1_000
const CHECK_MS_MAX = 300_000
/** The pause after each read. It keeps the scan below a tenth of a core. */
const PAUSE_MS = 50
const PAGE_BYTES_MAX = 256 * 1024
const NO_LIMITS = { topicsMax: Number.POSITIVE_INFINITY, bytesMax: Number.POSITIVE_INFINITY }

export interface PresenceRepairParts {
  retain: Pick<Retain, 'match' | 'set' | 'stats' | 'tenants'>
  settings: { of(tenant: TenantId): { presence: boolean } }
  /** The `retain` ranges that this node leads. */
  led: () => readonly Pick<RangeDescriptor, 'id' | 'start' | 'end'>[]
  /** Whether every node encodes control characters, so that no further state needs a repair. */
  isUpgraded: () => boolean
  clock: Clock
  log: Logger
}

/**
 * Scans the states of each tenant that has presence on: once in each range that this node leads, and once more when all
 * nodes are upgraded.
 */
export class PresenceRepair {
  readonly #parts: PresenceRepairParts
  /** The value of `isUpgraded` at the start of the last complete scan, by range id and tenant. */
  readonly #scanned = new Map<string, boolean>()
  #cancel: () => void
  #checkMs = CHECK_MS_MIN
  #isStopped = false

  constructor(parts: PresenceRepairParts) {
    this.#parts = parts
    this.#cancel = parts.clock.after(this.#checkMs, () => void this.#check())
  }

  stop(): void {
    this.#isStopped = true
    this.#cancel()
  }

  async #check(): Promise<void> {
    const { retain, settings, led, isUpgraded, clock, log } = this.#parts
    try {
      const upgraded = isUpgraded()
      for (const { id, start, end } of retain.stats().topics === 0 ? [] : led()) {
        for (const tenant of retain.tenants(new Set([id])).keys()) {
          const name = `${id}\0${tenant}`
          if (!settings.of(tenant).presence || this.#scanned.get(name) === upgraded) continue
          await this.#scan(tenant, start, end)
          this.#scanned.set(name, upgraded)
        }
      }
    } catch (error) {
      log.debug({ err: error }, 'Cannot check the topics of presence states: retrying later')
    }
    this.#checkMs = Math.min(2 * this.#checkMs, CHECK_MS_MAX)
    if (!this.#isStopped) this.#cancel = clock.after(this.#checkMs, () => void this.#check())
  }

  async #scan(tenant: TenantId, start: Uint8Array | undefined, end: Uint8Array | undefined): Promise<void> {
    const { retain, clock } = this.#parts
    const first = topicKey(tenant, PRESENCE_PREFIX)
    let after: Uint8Array | null = start !== undefined && Buffer.compare(start, first) > 0 ? start : first
    while (after !== null && !this.#isStopped && (end === undefined || Buffer.compare(after, end) < 0)) {
      const request = { after, messagesMax: PAGE_MESSAGES_MAX, bytesMax: PAGE_BYTES_MAX }
      const page = await retain.match(tenant, `${PRESENCE_PREFIX}+`, request)
      for (const message of page.messages) if (withCurrentTopic(message) !== message) await this.#move(tenant, message)
      after = page.next
      if (!this.#isStopped) await new Promise<void>((resolve) => (this.#cancel = clock.after(PAUSE_MS, resolve)))
    }
  }

  /**
   * Copies a state to its current topic. The copy keeps its version, so it cannot replace a newer state. The old topic
   * is cleared last, so a crash loses nothing.
   */
  async #move(tenant: TenantId, message: Message): Promise<void> {
    const { retain, log } = this.#parts
    const { clientId } = presenceStateOf(message)!
    const topic = presenceTopic(clientId)
    if (isValidTopicName(topic)) await retain.set(tenant, { ...message, topic }, NO_LIMITS)
    await retain.set(tenant, { ...message, payload: NO_BYTES }, NO_LIMITS)
    log.info({ tenant, clientId }, 'Moved a presence state to a topic without control characters')
  }
}
