import type { Permissions } from '../plugin/contract.ts'

/** Names the rule by which `permissions.receive` denies a topic, as far as the provider reveals it. */
export function describeWithheld(permissions: Permissions, topic: string): string {
  return permissions.whyWithheld?.(topic) ?? 'the auth provider denies it'
}

/** Returns the rule that keeps a topic's messages from a subscriber with these permissions, or null if none does. */
export function withholdingRule(permissions: Permissions, topic: string): string | null {
  const checksDeliveries = permissions.filtersDeliveries === true || permissions.atHand === true
  if (permissions.all || !checksDeliveries || permissions.receive(topic)) return null
  return describeWithheld(permissions, topic)
}
