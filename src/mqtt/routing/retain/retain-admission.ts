import { setBounded } from '../../../base/collections/bounded-map.ts'
import { heapCapacity } from '../../../base/collections/capacity.ts'
import { type BrokerError, errorMessage } from '../../../base/errors.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { Message } from '../../../domain/message.ts'
import { MessageBarred } from '../../../domain/refusals.ts'
import { crossed, THRESHOLD_DEFAULTS, thresholds } from '../../../domain/thresholds.ts'
import { type Retain, RetainFull, type RetainStats, retainedBytes } from '../../../retain/index.ts'
import type { SettingsSource } from '../../../tenant/index.ts'

const TENANTS_MAX = 65_536
/** A process may exceed a quota by this part, and one message for each client (docs/reference/limits.md#quotas). */
const EXCESS_PART = THRESHOLD_DEFAULTS.uncheckedQuotaPart
/** A message that does not fit is refused after this many further reads, even if writes are still in flight. */
const REREADS_MAX = 2
/** A size that was read ahead is used for this many ms, in which another node may have deleted its topic. */
const AHEAD_MS_MAX = 1_000

/** The bytes that topics take in the store, by topic. A topic that is absent counts as new. */
export type StoredSizes = ReadonlyMap<string, number>

/** Carries the result of a read from one attempt of a publish to the next. */
export interface ReadResult {
  storedSizes?: StoredSizes | BrokerError | undefined
  /** True if the messages exceeded a quota when the read ended. */
  didNotFit?: boolean
  ahead?: SizeAhead | undefined
}

/** The read of a topic's size for a message that waits in its queue. */
interface SizeAhead {
  readonly ended: Promise<void>
  readonly beganMs: number
  readonly deletions: number
  /** Null during the read. It is empty after a failure. */
  sizes: StoredSizes | null
}

interface Ledger {
  /** The tenant's usage in the last response of the store. */
  used: RetainStats
  /** What the admitted messages in flight add to that. */
  readonly pending: RetainStats
  /** Resolves when the writes that are now in flight have ended. */
  writes: Promise<unknown>
  /** The deletions that this process has begun. */
  deletions: number
}

const ALL_NEW: StoredSizes = new Map()

/**
 * Decides whether retained messages fit their tenant's quotas, before any subscriber has them. The store then takes an
 * admitted message without a check of its own.
 *
 * Only the store knows the usage, and whether a message replaces another. A message is admitted immediately if it
 * fits the free space, and those in flight take only a small part of the quota. Any other waits for a read.
 */
export class RetainAdmission {
  readonly #retain: Pick<Retain, 'usage' | 'get'>
  readonly #settings: Pick<SettingsSource, 'of'>
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #ledgers = new Map<TenantId, Ledger>()

  constructor(
    retain: Pick<Retain, 'usage' | 'get'>,
    settings: Pick<SettingsSource, 'of'>,
    clock: Pick<Clock, 'monotonic'>,
  ) {
    this.#clock = clock
    this.#retain = retain
    this.#settings = settings
  }

  /**
   * Admits the messages together, and returns the argument for {@link reserve}, or else their refusal. If it returns a
   * promise, call it again with the same `read` once that has resolved.
   */
  decide(tenant: TenantId, messages: readonly Message[], read: ReadResult): StoredSizes | BrokerError | Promise<void> {
    const { storedSizes } = read
    read.storedSizes = undefined
    if (storedSizes instanceof Error) return storedSizes
    if (storedSizes !== undefined) {
      const excess = this.#excess(tenant, messages, storedSizes)
      // A message can wait after its read. If it fitted then, its own topic may have been stored since.
      if (excess === null || read.didNotFit) return excess ?? storedSizes
    }
    if (this.#exceeded(tenant, messages, ALL_NEW, thresholds.uncheckedQuotaPart) === null) return ALL_NEW
    crossed('uncheckedQuotaPart')
    const { ahead } = read
    if (ahead?.sizes === null) return ahead.ended
    read.ahead = undefined
    const sizes = ahead !== undefined && this.#isCurrent(tenant, ahead) ? ahead.sizes : null
    if (sizes !== null && this.#exceeded(tenant, messages, sizes, thresholds.uncheckedQuotaPart) === null) return sizes
    return this.#read(tenant, messages).then(
      (sizes) => {
        read.storedSizes = sizes
        read.didNotFit = this.#excess(tenant, messages, sizes) !== null
      },
      (error: unknown) => {
        read.storedSizes = new MessageBarred(`the quota of retained messages cannot be read (${errorMessage(error)})`)
      },
    )
  }

  /** Reads the size of a topic whose message is queued behind one that waits for a read, so that they share round trips. */
  readAhead(tenant: TenantId, message: Message, read: ReadResult): void {
    const ledger = this.#ledgerOf(tenant)
    const ended = this.#sizesOf(tenant, [message])
      .catch(() => ALL_NEW)
      .then((sizes) => {
        ahead.sizes = sizes
      })
    const ahead: SizeAhead = { ended, beganMs: this.#clock.monotonic(), deletions: ledger.deletions, sizes: null }
    read.ahead = ahead
  }

  #isCurrent(tenant: TenantId, { beganMs, deletions }: SizeAhead): boolean {
    return deletions === this.#ledgerOf(tenant).deletions && this.#clock.monotonic() - beganMs < AHEAD_MS_MAX
  }

  /** Counts admitted messages as in flight. Returns a function that ends that. */
  reserve(tenant: TenantId, messages: readonly Message[], stored: StoredSizes): () => void {
    const { pending } = this.#ledgerOf(tenant)
    const growth = growthOf(tenant, messages, stored)
    const add = (sign: number): void => {
      pending.topics += sign * Math.max(0, growth.topics)
      pending.bytes += sign * Math.max(0, growth.bytes)
    }
    add(1)
    return () => add(-1)
  }

  /** Registers a write of any origin. Returns the function to call when it has ended. */
  writing(tenant: TenantId, isDeletion = false): () => void {
    const ledger = this.#ledgerOf(tenant)
    if (isDeletion) ledger.deletions++
    const earlier = ledger.writes
    let ended = (): void => {}
    ledger.writes = new Promise((resolve) => {
      ended = () => resolve(earlier)
    })
    return ended
  }

  /** Records the usage that the store has reported. */
  note(tenant: TenantId, used: RetainStats): void {
    this.#ledgerOf(tenant).used = used
  }

  async #read(tenant: TenantId, messages: readonly Message[]): Promise<StoredSizes> {
    const ledger = this.#ledgerOf(tenant)
    let sizes = await this.#readOnce(tenant, messages)
    // A write in flight may free space, or store the same topic. Another can begin during the next read.
    // Beyond the allowed excess, the first round also waits for a client's previous message.
    const isGrowing = ledger.pending.topics + ledger.pending.bytes > 0
    let awaited: unknown = null
    for (let left = REREADS_MAX; left > 0 && awaited !== ledger.writes; left--) {
      const part = isGrowing && awaited === null ? EXCESS_PART : 1
      if (this.#exceeded(tenant, messages, sizes, part) === null) break
      awaited = ledger.writes
      await awaited
      sizes = await this.#readOnce(tenant, messages)
    }
    return sizes
  }

  async #readOnce(tenant: TenantId, messages: readonly Message[]): Promise<StoredSizes> {
    const usage = this.#retain.usage(tenant).then((used) => this.note(tenant, used))
    const [sizes] = await Promise.all([this.#sizesOf(tenant, messages), usage])
    return sizes
  }

  async #sizesOf(tenant: TenantId, messages: readonly Message[]): Promise<StoredSizes> {
    const sizeOf = async ({ topic }: Message): Promise<[string, number]> => [
      topic,
      retainedBytes(tenant, await this.#retain.get(tenant, topic)),
    ]
    return new Map(await Promise.all(messages.map(sizeOf)))
  }

  #excess(tenant: TenantId, messages: readonly Message[], stored: StoredSizes): RetainFull | null {
    const of = this.#exceeded(tenant, messages, stored, 1)
    const { retainTopicsMax, retainBytesMax } = this.#settings.of(tenant)
    return of && new RetainFull(tenant, of, of === 'topics' ? retainTopicsMax : retainBytesMax)
  }

  /** Returns the quota of which the messages and those in flight would take more than is free, or more than `part`. */
  #exceeded(
    tenant: TenantId,
    messages: readonly Message[],
    stored: StoredSizes,
    part: number,
  ): RetainFull['of'] | null {
    const { retainTopicsMax, retainBytesMax } = this.#settings.of(tenant)
    const { used, pending } = this.#ledgerOf(tenant)
    const { topics, bytes } = growthOf(tenant, messages, stored)
    if (topics > 0 && pending.topics + topics > Math.min(part * retainTopicsMax, retainTopicsMax - used.topics))
      return 'topics'
    return bytes > 0 && pending.bytes + bytes > Math.min(part * retainBytesMax, retainBytesMax - used.bytes)
      ? 'bytes'
      : null
  }

  #ledgerOf(tenant: TenantId): Ledger {
    let ledger = this.#ledgers.get(tenant)
    if (ledger === undefined) {
      ledger = {
        used: { topics: 0, bytes: 0 },
        pending: { topics: 0, bytes: 0 },
        writes: Promise.resolve(),
        deletions: 0,
      }
      setBounded(this.#ledgers, tenant, ledger, heapCapacity(TENANTS_MAX))
    }
    return ledger
  }
}

/** Returns what the messages add to their tenant's usage. Of several on one topic, the last one stays. */
function growthOf(tenant: TenantId, messages: readonly Message[], stored: StoredSizes): RetainStats {
  const growth = { topics: 0, bytes: 0 }
  const lasts = messages.length === 1 ? messages : new Map(messages.map((each) => [each.topic, each])).values()
  for (const message of lasts) {
    const before = stored.get(message.topic) ?? 0
    const after = retainedBytes(tenant, message)
    growth.topics += Math.sign(after) - Math.sign(before)
    growth.bytes += after - before
  }
  return growth
}
