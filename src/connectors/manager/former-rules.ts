/**
 * Keeps the rules that an update removes. A queued message does not record which rule selected it, and the MQTT and Kafka
 * drivers need a rule to find its destination.
 */
import type { ConnectorDefinition } from '../contract.ts'
import { localFilter } from '../options.ts'

/** The options that one update has removed from a definition: `out` rules, and Kafka's `events`. */
export type FormerRules = { out: ConnectorDefinition['out']; events?: object }

/**
 * Maximum size as JSON of a definition together with its former rules. The rest of the connector's record must fit into
 * the same 64 KiB value of the cluster metadata.
 */
const BYTES_MAX = 56 * 1024
const UPDATES_MAX = 16

/** Returns the rules of `before` that `after` does not replace, or null if there are none. */
export function removedRules(before: ConnectorDefinition, after: ConnectorDefinition): FormerRules | null {
  if (before.type === 'http') return null
  const filters = new Set(after.out.map(localFilter))
  const out = before.out.filter((rule) => !filters.has(localFilter(rule))) as FormerRules['out']
  if (before.type === 'kafka' && after.type === 'kafka' && before.events.topic !== null && after.events.topic === null)
    return { out, events: before.events }
  return out.length === 0 ? null : { out }
}

/** Drops the oldest entries of `rules`, which is ordered newest first, until it fits beside `definition`. */
export function withinLimits(rules: readonly FormerRules[], definition: ConnectorDefinition): FormerRules[] {
  const kept = rules.slice(0, UPDATES_MAX)
  while (kept.length > 0 && Buffer.byteLength(JSON.stringify([definition, kept])) > BYTES_MAX) kept.pop()
  return kept
}
