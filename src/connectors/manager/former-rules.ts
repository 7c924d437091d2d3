/**
 * Keeps the rules that an update removes. A queued message does not record which rule selected it, and some drivers
 * need a rule to find its destination.
 */

import { isMapping } from '../../base/options/mapping.ts'
import { jsonOrNull } from '../../base/text/json.ts'
import type { ConnectorDefinition, FormerRules } from '../contract.ts'
import { redactDefinition, restoreDefinition } from '../definition.ts'
import { kindOf } from '../kinds.ts'
import { localFilter } from '../options.ts'

/**
 * Maximum size as JSON of a definition together with its former rules. The rest of the connector's record must fit into
 * the same 64 KiB value of the cluster metadata.
 */
const BYTES_MAX = 56 * 1024
const UPDATES_MAX = 16

/** Returns the rules of `before` that `after` does not replace, or null if there are none. */
export function removedRules(before: ConnectorDefinition, after: ConnectorDefinition): FormerRules | null {
  if (!kindOf(before.type).sendsByRule) return null
  const filters = new Set(after.out.map(localFilter))
  const out = before.out.filter((rule) => !filters.has(localFilter(rule)))
  if (before.events?.types.length && !after.events?.types.length) return { out, events: before.events }
  return out.length === 0 ? null : { out }
}

/** Drops the oldest entries of `rules`, which is ordered newest first, until it fits beside `definition`. */
export function withinLimits(rules: readonly FormerRules[], definition: ConnectorDefinition): FormerRules[] {
  const kept = rules.slice(0, UPDATES_MAX)
  while (kept.length > 0 && Buffer.byteLength(JSON.stringify([definition, kept])) > BYTES_MAX) kept.pop()
  return kept
}

/** Masks the secrets in former rules, such as Kafka headers. */
export function redactRules(rules: FormerRules, definition: ConnectorDefinition): FormerRules {
  return rulesOf(redactDefinition({ ...definition, ...rules } as ConnectorDefinition), 'events' in rules)
}

/** Reads the former rules in a backup. Returns null if they are not valid for `definition`. */
export function parseFormerRules(json: string, definition: ConnectorDefinition): FormerRules[] | null {
  const list = jsonOrNull(json)
  if (!Array.isArray(list) || list.length > UPDATES_MAX) return null
  const parsed: FormerRules[] = []
  for (const item of list) {
    if (!isMapping(item)) return null
    const former = restoreDefinition({ ...definition, ...rulesOf(item, 'events' in item) })
    if (former === null) return null
    parsed.push(rulesOf(former, 'events' in item))
  }
  return parsed
}

function rulesOf({ out, events }: { out?: unknown; events?: unknown }, hasEvents: boolean): FormerRules {
  return (hasEvents ? { out, events } : { out }) as FormerRules
}
