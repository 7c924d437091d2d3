import { BrokerError } from '../../base/errors.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import { checkTenant } from '../../mqtt/validation.ts'
import type { RulesRpc } from '../../rpc/generated/rules.ts'
import type { RuleCatalog } from './catalog.ts'
import { NODES_MS_MAX } from './rpc-service.ts'
import type { RuleStatistics } from './statistics.ts'

/** Serves flockmq.node.v1.Rules. Every response covers only this process. */
export function rulesServer(meta: MetaSettings, catalog: RuleCatalog, statistics: RuleStatistics): RulesRpc {
  return {
    getLocalRules: async (request) => {
      const tenant = checkTenant(request.tenant)
      // Compiling discards the counters of the rules that have changed since the tenant's last message.
      if (statistics.has(tenant)) catalog.of(tenant)
      return { rules: statistics.of(tenant) }
    },
    awaitRules: async ({ revision }) => {
      const isApplied = () => meta.state.revision >= revision
      await meta.until(isApplied, NODES_MS_MAX)
      if (!isApplied()) throw new BrokerError('TIMEOUT', 'its copy of the cluster metadata is behind')
      return {}
    },
  }
}
