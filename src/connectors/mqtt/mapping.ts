import { isValidTopicName, topicMatches } from '../../base/topic.ts'
import type { MqttRule } from './definition.ts'

/** Translates the topics of one direction of a bridge by replacing one broker's prefix with the other's. */
export class TopicMapping {
  readonly #entries: { rule: MqttRule; filter: string; from: string; to: string }[]

  constructor(rules: readonly MqttRule[], direction: 'in' | 'out') {
    this.#entries = rules.map((rule) => {
      const [local, remote] = [rule.localPrefix ?? '', rule.remotePrefix ?? '']
      const [from, to] = direction === 'out' ? [local, remote] : [remote, local]
      return { rule, filter: from + rule.filter, from, to }
    })
  }

  /** Applies the first rule that matches and gives a valid topic. Returns null if there is none. */
  map(source: string): { rule: MqttRule; topic: string } | null {
    for (const { rule, filter, from, to } of this.#entries) {
      // The filter `a/#` also matches the topic `a`, which lacks the prefix `a/`.
      if (!source.startsWith(from) || !topicMatches(filter, source)) continue
      const topic = to + source.slice(from.length)
      if (isValidTopicName(topic)) return { rule, topic }
    }
    return null
  }
}
