/**
 * Counts one tenant's messages by topic, in a tree of topic levels.
 *
 * This is a hot path while an operator is viewing the tenant's topics, so a message costs only one Map lookup and an
 * increment. Totals and rates are computed once per second, and only a few payloads are copied for previews. The
 * benchmark `console` measures it.
 */
import { compareUtf8, TopKStrings } from '../../base/collections/top-k.ts'
import type { LiveTopic } from '../../rpc/generated/topics.ts'
import type { PublicationSource } from '../routing/publication.ts'
import { type Excerpt, excerptOf } from './excerpt.ts'

/**
 * Maximum number of nodes in the topic tree, including inner nodes. Each node is one topic level. A full tree takes
 * about 10 MB.
 */
export const LEVELS_MAX = 10_000
/** Maximum length of a topic in the topic tree. Longer topics are omitted, which also limits the tree's depth. */
const TOPIC_LENGTH_MAX = 512
/** The number of bytes of each payload that the topic tree keeps as a preview. */
export const PREVIEW_BYTES = 256
/**
 * The topic tree copies a message's payload to show it as a preview. These constants limit the copies per second:
 * TOPIC_COPIES_MAX for each topic, and COPIES_MAX for all topics together.
 */
const TOPIC_COPIES_MAX = 8
const COPIES_MAX = 500
/**
 * Messages on topics that did not fit into the topic tree are counted by sampling. Every 61st such message is counted
 * as 61 messages, under the topic's nearest ancestor in the tree.
 */
const OVERFLOW_STRIDE = 61
/**
 * How long a topic stays in the topic tree after its last message. IDLE_WHEN_FULL_MS applies instead while the tree is
 * full.
 */
const IDLE_MS = 600_000
const IDLE_WHEN_FULL_MS = 30_000
/** The time constant of the moving average of message rates. */
const RATE_MS = 10_000

/** A level of the topic tree. Its counts are updated about once per second. */
export interface LiveLevel extends Omit<LiveTopic, 'latest'> {
  latest: Excerpt | null
}

class Level {
  children: Map<string, Level> | null = null
  latest: Excerpt | null = null
  /** The number of messages published on this topic since the topic tree last updated its rates. */
  recent = 0
  /**
   * True if this topic's payload preview is from an older message than its latest one. The next message then refreshes
   * the preview, unless the limit on refreshes per second has been reached.
   */
  outdated = false
  activeMs = 0
  topics = 0
  messages = 0
  rate = 0
}

export class LiveTree {
  readonly #root = new Level()
  readonly #byTopic = new Map<string, Level>()
  #levels = 0
  #copiesLeft = COPIES_MAX
  /**
   * If true, only outdated payload previews in the topic tree are refreshed. Refreshes per second are limited, and busy
   * topics would otherwise use them all.
   */
  #prefersOutdated = false
  #omitted = 0
  #omittedMs = Number.NEGATIVE_INFINITY
  #tickMs: number
  /**
   * The moving averages of message rates start at zero, so they are too low at first. Dividing them by this value, the
   * sum of their weights so far, corrects that.
   */
  #weight = 0

  constructor(nowMs: number) {
    this.#tickMs = nowMs
  }

  /**
   * False if the topic tree is missing topics on which messages were recently published. The tree omits topics that
   * exceed its limits.
   */
  get complete(): boolean {
    return this.#tickMs - this.#omittedMs > IDLE_WHEN_FULL_MS
  }

  count(topic: string, source: PublicationSource): void {
    const level = this.#byTopic.get(topic)
    if (level === undefined) return this.#countNew(topic, source)
    if (++level.recent > TOPIC_COPIES_MAX) return
    if (this.#copiesLeft === 0) {
      if (!this.#prefersOutdated) level.outdated = true
    } else if (level.outdated || !this.#prefersOutdated) {
      this.#copiesLeft--
      level.outdated = false
      level.latest = excerptOf(source, PREVIEW_BYTES, 0)
    }
  }

  /** Updates totals and rates, and removes idle topics. Call it about once per second. */
  tick(nowMs: number): void {
    const elapsedMs = Math.max(1, nowMs - this.#tickMs)
    const kept = Math.exp(-elapsedMs / RATE_MS)
    const idleMs = this.complete ? IDLE_MS : IDLE_WHEN_FULL_MS
    const update = (level: Level): number => {
      let { recent } = level
      if (recent > 0) level.activeMs = nowMs
      level.recent = 0
      if (level.latest !== null && nowMs - level.activeMs > idleMs) {
        this.#byTopic.delete(level.latest.message.topic)
        level.latest = null
      }
      level.topics = level.latest === null ? 0 : 1
      level.children?.forEach((child, name, siblings) => {
        recent += update(child)
        level.topics += child.topics
        if (child.topics > 0) return
        siblings.delete(name)
        this.#levels--
      })
      level.messages += recent
      level.rate = level.rate * kept + ((recent * 1000) / elapsedMs) * (1 - kept)
      return recent
    }
    update(this.#root)
    this.#weight = this.#weight * kept + (1 - kept)
    this.#tickMs = nowMs
    this.#prefersOutdated = this.#copiesLeft === 0
    this.#copiesLeft = COPIES_MAX
  }

  /**
   * Lists one page of the subtopics directly below the topic `parents`, keeping only names that start with `stem`. The
   * page starts at the name `from`, and the next page at the returned `next`.
   */
  list(parents: readonly string[], stem: string, from: string, limit: number) {
    let parent: Level | undefined = this.#root
    for (const name of parents) parent = parent?.children?.get(name)
    const children = parent?.children ?? new Map<string, Level>()
    const first = new TopKStrings(limit + 1)
    for (const name of children.keys()) if (name.startsWith(stem) && compareUtf8(name, from) >= 0) first.add(name)
    const { texts } = first.finish()
    const levels = texts.slice(0, limit).map((name) => this.#describe(name, children.get(name)!))
    return { levels, next: texts[limit] ?? null }
  }

  /** Returns the first `limit` topics that contain `text`, in any case. Each `name` is a whole topic. */
  search(text: string, limit: number): { levels: LiveLevel[]; more: boolean } {
    const wanted = text.toLowerCase()
    const first = new TopKStrings(limit)
    for (const topic of this.#byTopic.keys()) if (topic.toLowerCase().includes(wanted)) first.add(topic)
    const { texts, more } = first.finish()
    return { levels: texts.map((topic) => this.#describe(topic, this.#byTopic.get(topic)!)), more }
  }

  #describe(name: string, { children, topics, messages, rate, latest }: Level): LiveLevel {
    const messagesPerSecond = this.#weight === 0 ? 0 : rate / this.#weight
    return { name, hasChildren: (children?.size ?? 0) > 0, topics, messages, messagesPerSecond, latest }
  }

  #countNew(topic: string, source: PublicationSource): void {
    if (this.#levels >= LEVELS_MAX || topic.length > TOPIC_LENGTH_MAX) return this.#countOmitted(topic)
    let level = this.#root
    for (const name of topic.split('/')) {
      level.children ??= new Map()
      let child = level.children.get(name)
      if (child === undefined) {
        child = new Level()
        level.children.set(name, child)
        this.#levels++
      }
      level = child
    }
    level.recent++
    level.latest = excerptOf(source, PREVIEW_BYTES, 0)
    this.#byTopic.set(topic, level)
  }

  /**
   * Counts a message whose topic is not in the tree. It is counted for the topic's nearest ancestor in the tree, so
   * that the message rates of the upper levels stay correct.
   */
  #countOmitted(topic: string): void {
    if (this.#omitted++ % OVERFLOW_STRIDE !== 0) return
    this.#omittedMs = this.#tickMs
    let level = this.#root
    for (const name of topic.slice(0, TOPIC_LENGTH_MAX).split('/')) {
      const child = level.children?.get(name)
      if (child === undefined) break
      level = child
    }
    if (this.#omitted > 1) level.recent += OVERFLOW_STRIDE
  }
}
