import { textBytes } from '../../base/text/text-bytes.ts'
import type { MemoryAccount } from '../memory/account.ts'

/** Aliases up to this size are part of the fixed cost of a connection. The default 16 fit, with topics of 100 bytes. */
export const ORDINARY_ALIAS_BYTES = 12 * 1024
/** The memory of an outbound alias, besides its topic. */
const ALIAS_BYTES = 80

/** Topic aliases that the client set: alias -> topic, until the connection ends (MQTT 5.0 3.3.2.3.4). */
export class InboundAliases<Topic> {
  readonly #max: number
  readonly #topics: (Topic | undefined)[] = []

  constructor(max: number) {
    this.#max = max
  }

  /**
   * Maps a topic alias to a topic. Returns false if the alias exceeds the announced Topic Alias Maximum [MQTT-3.3.2-9].
   */
  set(alias: number, topic: Topic): boolean {
    if (alias > this.#max) return false
    this.#topics[alias] = topic
    return true
  }

  /** Returns the topic for a topic alias, or undefined if the alias was never set or exceeds the maximum. */
  get(alias: number): Topic | undefined {
    return this.#topics[alias]
  }
}

/**
 * Topic aliases for messages to the client. The first topics sent get one each and keep it for the whole connection.
 */
export class OutboundAliases {
  readonly #max: number
  readonly #aliases = new Map<string, number>()
  readonly #memory: MemoryAccount
  #bytes = 0

  constructor(max: number, memory: MemoryAccount) {
    this.#max = max
    this.#memory = memory
  }

  /** Returns the alias already assigned to a topic, or 0. */
  known(topic: string): number {
    return this.#aliases.get(topic) ?? 0
  }

  /**
   * Assigns a new topic alias, or returns 0 if none is left or memory is short. The first packet that uses it must also
   * carry the topic.
   */
  assign(topic: string): number {
    if (this.#aliases.size >= this.#max || this.#memory.budget.isShort) return 0
    const bytes = ALIAS_BYTES + textBytes(topic)
    this.#bytes += bytes
    if (this.#bytes > ORDINARY_ALIAS_BYTES) this.#memory.charge(bytes)
    const alias = this.#aliases.size + 1
    this.#aliases.set(topic, alias)
    return alias
  }
}
