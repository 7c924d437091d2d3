import { type Clock, type Random, randomName } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import { SAMPLE_MESSAGES_MAX } from '../../mqtt/sampling/reservoir.ts'
import type { UnreachableNode } from '../../rpc/index.ts'
import type { MessageOutput } from '../messages/dto.ts'
import { showStoredMessage } from '../messages/proto.ts'
import type { TopicsClient } from './service.ts'

const ID_LENGTH = 12

export interface MessageSample {
  /** The sampled messages, oldest first. */
  messages: MessageOutput[]
  /**
   * The number of messages that matched the topic filter since the previous sample was read, including those that were
   * not sampled.
   */
  matched: number
  /** Seconds since the previous sample of messages was read. */
  seconds: number
  silent: UnreachableNode[]
}

/** Samples the messages that match a filter on all nodes. Only sampled messages leave the node that received them. */
export class MessageSamples {
  readonly #nodes: TopicsClient
  readonly #clock: Clock
  readonly #random: Random

  constructor(nodes: TopicsClient, clock: Clock, random: Random) {
    this.#nodes = nodes
    this.#clock = clock
    this.#random = random
  }

  /**
   * Returns a function that reads the next sample. Its first call starts the sampling. Every call includes the nodes
   * that have joined or restarted meanwhile.
   */
  open(tenant: TenantId, filter: string): () => Promise<MessageSample> {
    const id = randomName(this.#random, ID_LENGTH)
    let previousMs = this.#clock.monotonic()
    return async () => {
      const nowMs = this.#clock.monotonic()
      const seconds = Math.round(nowMs - previousMs) / 1000
      previousMs = nowMs
      const { answers, silent } = await this.#nodes.all((stub) => stub.readSample({ tenant, id, filter }))
      const matched = answers.reduce((sum, { answer }) => sum + answer.matched, 0)
      // Each node's share of the combined sample is proportional to its number of matching messages. Rounding up gives
      // every node with traffic at least one message.
      const share = Math.min(1, SAMPLE_MESSAGES_MAX / matched)
      const sampled = answers.flatMap(({ answer }) => spread(answer.messages, Math.ceil(answer.matched * share)))
      sampled.sort((a, b) => a.acceptedAtMs - b.acceptedAtMs)
      return { messages: sampled.map((message) => showStoredMessage(message, true)), matched, seconds, silent }
    }
  }
}

/** Picks `count` evenly spaced items, including the last one. */
function spread<Item>(items: readonly Item[], count: number): readonly Item[] {
  if (items.length <= count) return items
  return Array.from({ length: count }, (_, i) => items[Math.ceil(((i + 1) * items.length) / count) - 1]!)
}
