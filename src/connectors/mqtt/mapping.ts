import { encodeDisallowed, isValidTopicName, topicMatches } from '../../domain/topic.ts'
import type { MqttRule } from './definition.ts'

/**
 * Translates topics for one direction of an MQTT bridge. It replaces the source broker's topic prefix with the
 * destination broker's.
 */
export class TopicMapping {
  readonly #entries: { rule: MqttRule; filter: string; from: string; to: string }[]

  constructor(rules: readonly MqttRule[], direction: 'in' | 'out') {
    this.#entries = rules.map((rule) => {
      const [local, remote] = [rule.localPrefix ?? '', rule.remotePrefix ?? '']
      const [from, to] = direction === 'out' ? [local, remote] : [remote, local]
      return { rule, filter: from + rule.filter, from, to: encodeDisallowed(to) }
    })
  }

  /**
   * Translates a topic with the first bridge rule that matches it and yields a valid topic name. Returns null if no
   * rule does.
   */
  map(source: string): { rule: MqttRule; topic: string } | null {
    for (const { rule, filter, from, to } of this.#entries) {
      // A matching topic may still lack the prefix that the rule replaces: the filter `a/#` matches the topic `a`,
      // which does not start with `a/`.
      if (!source.startsWith(from) || !topicMatches(filter, source)) continue
      const topic = to + source.slice(from.length)
      if (isValidTopicName(topic)) return { rule, topic }
    }
    return null
  }
}
