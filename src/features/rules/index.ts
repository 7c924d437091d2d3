import type { TenantId } from '../../domain/ids.ts'
import { SPARKPLUG_PREFIX } from '../../domain/sparkplug.ts'
import { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Router } from '../../mqtt/index.ts'
import { DeadLetterAdmin } from '../dead-letters/admin.ts'
import { republisher } from '../dead-letters/republish.ts'
import type { FeatureConfiguration, FeatureDescriptor, RunningFeature } from '../descriptor.ts'
import { removeSettings } from '../tenant/deletion/metadata.ts'
import { RuleAdmin } from './admin.ts'
import { checkList, RULES_BACKUP } from './backup.ts'
import { RuleCatalog } from './catalog.ts'
import { ChangeFilter } from './change-filter.ts'
import { ConfiguredRules } from './configured.ts'
import { sizeOf } from './lists.ts'
import { ChangeMemory } from './memory.ts'
import { CONFIGURED_SECTION, keyOf, RULES_SECTION } from './records.ts'
import { ruleRoutes } from './routes.ts'
import { RULES_SERVICE, rulesServer } from './rpc-service.ts'
import { RuleStatistics } from './statistics.ts'
import { RulesStep, ruleHost } from './step.ts'

export const rulesFeature = {
  sections: [
    { name: RULES_SECTION, restricts: true, verify: checkList },
    { name: CONFIGURED_SECTION, verify: checkList, isConfigured: () => true },
  ],
  backup: RULES_BACKUP,
  open(context) {
    const { ranges, node, settings, inbox, retain, ledIds, clock, random, log } = context
    let router: Router | null = null
    const local = ranges.meta
    const meta = new MetaSettings({ meta: ranges.metaRanges, local }, clock)
    const hostOf = (tenant: TenantId) => ruleHost(router!, tenant)
    const statistics = new RuleStatistics(clock)
    const settingsOf = (tenant: TenantId) => settings.of(tenant)
    const changed = () => router?.topics.invalidate()
    const catalog = new RuleCatalog({ local, log, statistics, hostOf, settingsOf, changed })
    const configured = new ConfiguredRules({
      meta,
      local,
      catalog,
      node,
      peers: ranges.clusterSettings,
      clock,
      log,
      hostOf,
    })
    const memory = new ChangeMemory({
      clock,
      random,
      step: (tenant, key, step) => retain.lastValues.step(tenant, key, step, settings.of(tenant).changedTopicsMax),
    })
    const changes = new ChangeFilter(memory, clock)
    return {
      parts: {
        forecast: (tenant: TenantId, topic: string) => catalog.of(tenant)?.set.forecast(topic) ?? null,
        ruleLists: {
          section: RULES_SECTION,
          sizeOf: (tenant: TenantId) => sizeOf(local.state.setting(RULES_SECTION, keyOf(tenant))?.value ?? null),
        },
      },
      rules: new RulesStep((tenant) => catalog.of(tenant), changes, inbox.deadLetters, clock),
      prefixes: [
        {
          kind: 'reserved',
          reason: 'only the broker publishes there while "sparkplugAware" is on',
          matches: (_tenant, topic) => topic.startsWith(SPARKPLUG_PREFIX),
          isOn: (tenant) => settings.of(tenant).sparkplugAware,
          builtInRules: true,
        },
      ],
      tenantData: {
        count: async (tenant) => ({ rules: catalog.stored(tenant, 'api').length }),
        configured: (tenant) => catalog.stored(tenant, 'file').map(({ rule }) => `the message rule "${rule.name}"`),
        remove: (tenant) => removeSettings(meta, [meta.state.setting(RULES_SECTION, keyOf(tenant)) ?? []].flat()),
        forget: (tenant) => {
          catalog.forget(tenant)
          memory.forget(tenant)
        },
      },
      start: (started) => {
        router = started
      },
      configuration: configured as FeatureConfiguration,
      routes: ({ rpc }) => {
        rpc.serve(RULES_SERVICE, rulesServer(meta, catalog, statistics))
        const nodes = rpc.client(RULES_SERVICE)
        const admin = new RuleAdmin({ meta, catalog, nodes, settings, clock, hostOf, check: router!.checkRuled })
        return ruleRoutes(admin, new DeadLetterAdmin(inbox.deadLetters, clock), republisher(context, router!))
      },
      collect: (sink) => {
        statistics.collect(sink)
        changes.collect(sink)
        sink.gauge(
          'flockmq_rule_remembered_values',
          'Values that message rules with `changed` remember, in ranges that this node leads',
          retain.lastValues.count(ledIds('retain')),
        )
        sink.gauge(
          'flockmq_rules_broken',
          'Stored message rules that cannot run, counted by each process that needed them',
          catalog.brokenCount(),
        )
      },
      stop: () => {
        configured.stop()
        catalog.stop()
        memory.stop()
      },
    } satisfies RunningFeature
  },
} satisfies FeatureDescriptor
