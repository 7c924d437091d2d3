/** What `flockmq explain` and the console say about a rule. The console imports this file, so it loads nothing. */

export const RULE_ACTIONS = ['refuse', 'drop', 'move', 'change', 'copy'] as const

/** What one rule does with the messages on a topic, as far as the topic alone decides it. */
export interface RuleEffect {
  rule: string
  /** The topic that the message has when it reaches the rule. */
  topic: string
  /** `change` sets other fields than the topic, and `copy` is a `publish`. */
  action: (typeof RULE_ACTIONS)[number]
  /** The topic of a move or a copy. It is null if it depends on the message, and for the other actions. */
  to: string | null
  /** True if it depends on the message whether this happens. */
  conditional: boolean
}

export function describeEffect({ rule, topic, action, to, conditional }: RuleEffect): string {
  const verb = conditional ? `may ${action}` : action === 'copy' ? 'copies' : `${action}s`
  const target = to ?? 'a topic that depends on the message, whose receivers are not listed'
  return `Message rule "${rule}" ${verb} messages on ${topic}${action === 'move' || action === 'copy' ? ` to ${target}` : ''}.`
}
