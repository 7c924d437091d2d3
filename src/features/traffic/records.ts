import type { Logger } from '../../base/logging.ts'
import { jsonFields } from '../../base/text/json.ts'
import { isRuleTag } from '../../cluster/tags.ts'
import type { MetaObserver, Setting } from '../../kv/meta/index.ts'
import type { ServiceDirectory, TrafficRule } from '../../rpc/index.ts'

/**
 * The section of the cluster metadata that stores the traffic rules. A rule selects the nodes that serve the tenants
 * whose name starts with a given prefix. That prefix is the name of the rule's record.
 */
export const TRAFFIC_SECTION = 'traffic'

export function encodeRule({ tag, otherwise }: TrafficRule): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ tag, otherwise }))
}

/** Decodes a stored traffic rule. Returns null if this version cannot parse it. */
export function decodeRule({ name, value }: Setting): TrafficRule | null {
  const { tag, otherwise } = jsonFields(value)
  const isKnown = typeof tag === 'string' && isRuleTag(tag) && (otherwise === 'any' || otherwise === 'none')
  return isKnown ? { prefix: name, tag, otherwise } : null
}

/** Applies stored traffic rules as soon as they reach this node's copy of the cluster metadata. */
export function followRules(meta: Pick<MetaObserver, 'watch'>, directory: ServiceDirectory, log: Logger): void {
  meta.watch((change) => {
    if (change.type === 'setting-removed' && change.section === TRAFFIC_SECTION) return directory.unset(change.name)
    if (change.type !== 'setting' || change.setting.section !== TRAFFIC_SECTION) return
    const rule = decodeRule(change.setting)
    if (rule !== null) return directory.set(rule)
    log.warn(
      { prefix: change.setting.name },
      'Ignoring a traffic rule (`flockmq traffic`) that this version does not support',
    )
    directory.unset(change.setting.name)
  })
}
