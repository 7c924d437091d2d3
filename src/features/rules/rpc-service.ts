import { BrokerError } from '../../base/errors.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import { checkTenant } from '../../mqtt/validation.ts'
import { RULES_PROTO, type RulesRpc } from '../../rpc/generated/rules.ts'
import type { ServiceDefinition } from '../../rpc/index.ts'
import type { RuleCatalog } from './catalog.ts'
import type { RuleStatistics } from './statistics.ts'

/** Maximum time in ms that a request waits for the other processes. */
export const NODES_MS_MAX = 1_000

/** The service flockmq.node.v1.Rules. A restore calls it too, because `awaitRules` waits for a revision of all metadata. */
export const RULES_SERVICE: ServiceDefinition<RulesRpc> = {
  proto: RULES_PROTO,
  role: null,
  methods: {
    getLocalRules: { access: 'node', idempotent: true },
    awaitRules: { access: 'node', idempotent: true },
  },
}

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
