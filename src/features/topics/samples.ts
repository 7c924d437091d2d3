import type { Output } from '../../api/schema.ts'
import { type Clock, type Random, randomName } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import { SAMPLE_MESSAGES_MAX } from '../../mqtt/sampling/reservoir.ts'
import { showStoredMessage } from '../messages/proto.ts'
import type { SAMPLE } from './schemas.ts'
import type { TopicsClient } from './service.ts'

const ID_LENGTH = 12

export type MessageSample = Output<typeof SAMPLE>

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
   * Returns a function that fetches, from all nodes, a sample of the messages that have matched `filter` since its
   * previous call. Its first call starts the sampling. Nodes that join or restart later are included too.
   */
  open(tenant: TenantId, filter: string, byTenantToken = false): () => Promise<MessageSample> {
    const id = randomName(this.#random, ID_LENGTH)
    let previousMs = this.#clock.monotonic()
    return async () => {
      const nowMs = this.#clock.monotonic()
      const seconds = Math.round(nowMs - previousMs) / 1000
      previousMs = nowMs
      const { answers, silent } = await this.#nodes.all((stub) =>
        stub.readSample({ tenant, id, filter, byTenantToken }),
      )
      const matched = answers.reduce((sum, { answer }) => sum + answer.matched, 0)
      // Combine the nodes' message samples into one of limited size. Each node contributes in proportion to how many of
      // its messages matched the filter. Rounding up ensures that every node with a match contributes at least one
      // message.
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
