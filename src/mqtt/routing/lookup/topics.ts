import type { Dist, TopicEntry } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { ReservedTopics } from '../../../events/index.ts'
import type { SettingsSource } from '../../../tenant/index.ts'
import { checkTopicName, hasControlCharacters, REASON } from '../../codec/index.ts'
import type { Metadata } from '../../lifecycle/exclusions.ts'
import { type Barrier, Barriers } from '../barriers.ts'
import type { OtherNodes } from '../clean/remote-route.ts'
import type { RulesRow, TopicPrefix } from '../rows.ts'
import { Fanout } from './fanout.ts'
import type { LocalTable } from './local-table.ts'
import { TopicCache, type TopicSlot } from './topic-cache.ts'

export interface TopicsParts {
  dist: Dist
  table: LocalTable
  settings: SettingsSource
  reservedTopics: ReservedTopics
  /** The prefixes of the features. */
  prefixes: readonly TopicPrefix[]
  rules?: RulesRow | undefined
  /** Until this node has the cluster metadata, it cannot know which topics have rules. */
  metadata?: Metadata
  barriers?: Barriers
  node: string
  /** Forwards messages to subscribers on other nodes. */
  others: OtherNodes
}

/** Looks up what the publish stage needs to know about a topic: its validity, its prefix and its receivers. */
export class Topics {
  readonly #parts: TopicsParts
  readonly #prefixes: readonly TopicPrefix[]
  readonly #barriers: Barriers
  readonly #cache = new TopicCache()
  #invalidations = 0

  constructor(parts: TopicsParts) {
    this.#parts = parts
    this.#barriers = parts.barriers ?? new Barriers()
    const reserved: TopicPrefix = {
      kind: 'reserved',
      reason: 'the topic is reserved for the broker',
      matches: (tenant, topic) => parts.reservedTopics.has(tenant, topic),
      isOn: () => true,
    }
    this.#prefixes = [reserved, ...parts.prefixes]
  }

  /**
   * Looks up a topic given as UTF-8 bytes. Returns an MQTT reason code instead if the topic is invalid.
   * @param isQueued true if the message will wait, and be matched then. A new topic's entry is then empty and not alive.
   */
  find(tenant: TenantId, buffer: Buffer, start: number, end: number, isQueued = false): TopicSlot | number {
    const known = this.#cache.find(tenant, buffer, start, end)
    if (known !== null) return known
    const failure = checkTopicName(buffer, start, end)
    if (failure !== 0) return failure
    const topic = buffer.toString('utf8', start, end)
    const prefix = this.prefixOf(tenant, topic)
    // The tenant's limits apply to the topic on which a message is delivered.
    const limited = prefix?.kind === 'storing' && prefix.isOn(tenant) ? prefix.innerTopic(topic) || topic : topic
    if (!this.fitsLimits(tenant, limited, end - start - (topic.length - limited.length)))
      return REASON.TOPIC_NAME_INVALID
    const entry = isQueued ? unmatchedEntry(tenant, topic) : this.match(tenant, topic)
    return this.#cache.keep(tenant, buffer, start, end, entry, prefix)
  }

  /**
   * Whether the topic is plain: its messages need only the publisher's permission before they are matched, so they may
   * take a shortcut. The flag is cached until a tenant's settings or the barriers change, or {@link invalidate} is called.
   */
  isPlain(slot: TopicSlot): boolean {
    const revision = this.#parts.settings.revision + this.#invalidations + this.#barriers.revision
    if (slot.revision !== revision) {
      if (this.#parts.metadata?.missing) return false
      slot.revision = revision
      slot.move = undefined
      const { tenant, prefix, entry } = slot
      slot.isPlain =
        this.states.isActive(tenant) &&
        !prefix?.isOn(tenant) &&
        !this.hasRules(tenant, entry.topic) &&
        this.barrierOf(tenant, entry.topic) === null
    }
    return slot.isPlain
  }

  get states(): Barriers['states'] {
    return this.#barriers.states
  }

  /** Returns an error if the tenant is being deleted. A message that was accepted earlier then goes no further. */
  deletion(tenant: TenantId): Error | null {
    const refusal = this.states.refusal(tenant)
    return refusal === null || refusal.state === 'suspended' ? null : refusal
  }

  barrierOf(tenant: TenantId, topic: string): Barrier | null {
    return this.#barriers.ofTopic(tenant, topic)
  }

  hasRules(tenant: TenantId, topic: string): boolean {
    return this.#parts.rules?.matches(tenant, topic) ?? false
  }

  /** Whether a prefix or a rule may deliver the topic's messages on another topic. */
  mayRedirect(tenant: TenantId, topic: string): boolean {
    return (
      Boolean(this.#parts.metadata?.missing) ||
      this.activePrefix(tenant, topic) !== null ||
      this.hasRules(tenant, topic)
    )
  }

  /** Returns why a rule may not write to a well-formed topic, or null if it may. The reason does not quote the topic. */
  writeProblem(tenant: TenantId, topic: string, isBuiltIn = false): string | null {
    const prefix = this.activePrefix(tenant, topic)
    if (prefix?.kind === 'storing') return `a message rule cannot publish to ${prefix.name}`
    if (prefix !== null && !(isBuiltIn && prefix.builtInRules)) return prefix.reason
    if (!this.fitsLimits(tenant, topic, Buffer.byteLength(topic))) return "the topic exceeds the tenant's topic limits"
    if (this.#parts.settings.of(tenant).rejectControlCharacters && hasControlCharacters(topic))
      return 'the topic contains a control character or a non-character, and "rejectControlCharacters" is on'
    return null
  }

  /** Discards every topic's cached flag. Call this when something changes that {@link isPlain} reads, except settings. */
  invalidate(): void {
    this.#invalidations++
  }

  /** Whether a message on this topic is matched now. A message that its prefix stores needs no routing table. */
  isMatched({ prefix, tenant }: TopicSlot): boolean {
    return prefix?.kind !== 'storing' || !prefix.isOn(tenant)
  }

  /** Returns the topic's prefix, even if the tenant has it off. */
  prefixOf(tenant: TenantId, topic: string): TopicPrefix | null {
    const prefixes = this.#prefixes
    for (let i = 0; i < prefixes.length; i++) if (prefixes[i]!.matches(tenant, topic)) return prefixes[i]!
    return null
  }

  /** Returns the topic's prefix if the tenant has it on. */
  activePrefix(tenant: TenantId, topic: string): TopicPrefix | null {
    const prefix = this.prefixOf(tenant, topic)
    return prefix?.isOn(tenant) ? prefix : null
  }

  /** Looks up the routes of a topic that has already been validated. */
  match(tenant: TenantId, topic: string): TopicEntry {
    return this.#parts.dist.match(tenant, topic)
  }

  /** Checks a topic against the tenant's limits on length and levels. */
  fitsLimits(tenant: TenantId, topic: string, bytes: number): boolean {
    const settings = this.#parts.settings.of(tenant)
    if (bytes > settings.topicBytesMax) return false
    let levels = 1
    for (let at = topic.indexOf('/'); at >= 0; at = topic.indexOf('/', at + 1)) levels++
    if (levels > settings.topicLevelsMax) return false
    // If the whole topic is no longer than the maximum length of one level, the individual levels need no check.
    if (bytes <= settings.topicLevelBytesMax) return true
    return topic.split('/').every((level) => Buffer.byteLength(level) <= settings.topicLevelBytesMax)
  }

  fanout(entry: TopicEntry): Fanout {
    let fanout = entry.derived as Fanout | null
    if (fanout === null) {
      const { table, node, others } = this.#parts
      fanout = new Fanout(entry, table, node, others, table.pendingFilters(entry.tenant, entry.topic))
      entry.derived = fanout
      this.#parts.dist.addCacheCost(entry, fanout.bytes)
    }
    return fanout
  }
}

const NONE: readonly never[] = []

function unmatchedEntry(tenant: TenantId, topic: string): TopicEntry {
  return {
    tenant,
    topic,
    alive: false,
    nodes: NONE,
    inboxes: NONE,
    unlisted: null,
    connectors: NONE,
    groups: NONE,
    plugins: NONE,
    streams: NONE,
    derived: null,
  }
}
