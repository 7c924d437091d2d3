import type { TenantId } from '../../base/ids.ts'
import { SPARKPLUG_PREFIX } from '../../base/sparkplug.ts'
import { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Router } from '../../mqtt/index.ts'
import type { RunningService, ServiceConfiguration, ServiceDescriptor } from '../../services/descriptor.ts'
import { RuleAdmin } from './admin.ts'
import { checkList, RULES_BACKUP } from './backup.ts'
import { RuleCatalog } from './catalog.ts'
import { ConfiguredRules } from './configured.ts'
import { CONFIGURED_SECTION, RULES_GATE, RULES_SECTION } from './records.ts'
import { ruleRoutes } from './routes.ts'
import { RULES_SERVICE, rulesServer } from './rpc.ts'
import { RuleStatistics } from './statistics.ts'
import { RulesStep, ruleHost } from './step.ts'

export const rulesService = {
  gates: [RULES_GATE],
  sections: [
    { name: RULES_SECTION, restricts: true, verify: checkList },
    { name: CONFIGURED_SECTION, verify: checkList, isDerived: true },
  ],
  backup: RULES_BACKUP,
  open({ ranges, node, settings, clock, log }) {
    let router: Router | null = null
    const local = ranges.meta
    const meta = new MetaSettings({ meta: ranges.metaRanges, local }, clock)
    const hostOf = (tenant: TenantId) => ruleHost(router!, tenant)
    const statistics = new RuleStatistics(clock)
    const settingsOf = (tenant: TenantId) => settings.of(tenant)
    const changed = () => router?.topics.invalidate()
    const catalog = new RuleCatalog({ local, log, statistics, hostOf, settingsOf, changed })
    const configured = new ConfiguredRules({ meta, local, catalog, node, clock, log, hostOf })
    return {
      rules: new RulesStep((tenant) => catalog.of(tenant), clock),
      prefixes: [
        {
          kind: 'reserved',
          reason: 'only the broker publishes there while "sparkplugAware" is on',
          matches: (_tenant, topic) => topic.startsWith(SPARKPLUG_PREFIX),
          isOn: (tenant) => settings.of(tenant).sparkplugAware,
          builtInRules: true,
        },
      ],
      start: (started) => {
        router = started
      },
      configuration: configured as ServiceConfiguration,
      routes: ({ rpc }) => {
        rpc.serve(RULES_SERVICE, rulesServer(meta, catalog, statistics))
        const nodes = rpc.client(RULES_SERVICE)
        return ruleRoutes(new RuleAdmin({ meta, catalog, nodes, clock, hostOf, check: router!.checkRuled }))
      },
      collect: (sink) => {
        statistics.collect(sink)
        sink.gauge(
          'flockmq_rules_broken',
          'Stored rules that cannot run, counted by each process that needed them',
          catalog.brokenCount(),
        )
      },
      stop: () => {
        configured.stop()
        catalog.stop()
      },
    } satisfies RunningService
  },
} satisfies ServiceDescriptor
