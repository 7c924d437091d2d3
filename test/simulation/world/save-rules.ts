import type { TenantId } from '../../../src/domain/ids.ts'
import { writeList } from '../../../src/features/rules/lists.ts'
import { keyOf, listOf, RULES_SECTION } from '../../../src/features/rules/records.ts'
import { MetaSettings } from '../../../src/kv/controller/meta-settings.ts'
import { parseRules } from '../../../src/rules/compile.ts'
import type { BrokerWorld } from './world.ts'

/** Stores the rules as the API does, and waits until every node has them. */
export async function saveRules(it: BrokerWorld, rules: readonly object[], tenant: string): Promise<void> {
  const metas = it.up.map(
    ({ node }) => new MetaSettings({ meta: node!.ranges.metaRanges, local: node!.ranges.meta }, node!.clock),
  )
  await metas[0]!.requireFormed('Cannot store rules yet')
  const expected = metas[0]!.state.setting(RULES_SECTION, keyOf(tenant))?.version ?? 0
  await writeList(
    metas[0]!,
    { section: RULES_SECTION, tenant: tenant as TenantId, expected },
    listOf(parseRules(rules)),
  )
  await Promise.all(metas.map((meta) => meta.catchUp()))
}
