import { BrokerError } from '../../base/errors.ts'
import { GroupCatalog } from '../../groups/catalog.ts'
import { configuredGroups } from '../../groups/file-rules.ts'
import { GROUP_KIND, RETIRED_SECTION } from '../../groups/records.ts'
import { isDeclared } from '../../kv/catalog/kind.ts'
import { MetaSettings } from '../../kv/controller/meta-settings.ts'
import { DeadLetterAdmin } from '../dead-letters/admin.ts'
import type { FeatureConfiguration, FeatureDescriptor, RunningFeature } from '../descriptor.ts'
import { sectionData } from '../tenant/deletion/metadata.ts'
import { GROUP_BACKUP } from './backup.ts'
import { restoreDefinitions, restoreQueues } from './mend.ts'
import { groupRoutes } from './routes.ts'
import { GroupViews } from './views.ts'

export const groupsFeature = {
  sections: [{ name: GROUP_KIND.section, verify, isConfigured: (value) => isDeclared(GROUP_KIND.decode(value)) }],
  catalog: GROUP_KIND,
  backup: GROUP_BACKUP,
  mend: { before: restoreDefinitions, after: restoreQueues },
  open(context) {
    const { ranges, inbox, settings, clock } = context
    const groups = new GroupCatalog(context)
    return {
      parts: { groups },
      tenantData: sectionData(
        new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock),
        RETIRED_SECTION,
      ),
      start: () => groups.start(),
      configuration: configurationOf(groups),
      routes: ({ names }) =>
        groupRoutes({
          groups,
          settings,
          views: new GroupViews({ queues: inbox.queues, names, clock }),
          deadLetters: new DeadLetterAdmin(inbox.deadLetters, clock),
        }),
      collect: () => {},
      stop: () => groups.stop(),
    } satisfies RunningFeature
  },
} satisfies FeatureDescriptor

function verify({ value }: { value: Uint8Array }): void {
  if (GROUP_KIND.decode(value) === null) throw new BrokerError('INVALID_ARGUMENT', "A group's definition is unreadable")
}

function configurationOf(catalog: GroupCatalog): FeatureConfiguration {
  return {
    apply: (config) => catalog.configure(config.groups),
    applied: (msMax) => catalog.whenConfigured(msMax),
    pending: () => catalog.configured.notInEffect(),
    conflicts: (config) => catalog.configured.conflicts(configuredGroups(config.groups)),
    warnings: (before, after) =>
      Object.entries(before.groups)
        .filter(([name, { tenant }]) => after.groups[name]?.tenant !== tenant)
        .map(([name]) => `groups.${name}: keeps collecting; delete it and its messages with \`flockmq groups delete\``)
        .concat(catalog.configured.warnings()),
  }
}
