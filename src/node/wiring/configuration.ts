import type { LoadedConfig } from '../../config/index.ts'
import type { NodeAudit } from '../../features/audit/wiring.ts'
import type { ServiceConfiguration } from '../../features/descriptor.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import { startDefaultLifting, startPrefixCheck } from '../../features/tenant/wiring.ts'
import { openConfiguredRoles } from '../../features/users/wiring.ts'
import { reportOf } from '../../runtime/settings/report.ts'
import { CONFIGURED_MS_MAX, PendingDefinitions } from '../pending-definitions.ts'
import type { StoredSettings } from '../stored-settings.ts'
import type { NodeConnectors } from './connectors.ts'
import { type ConfiguredFirstUser, startFirstUser } from './first-user.ts'

/** The parts of a node that store the definitions of its configuration file in the cluster. */
export interface FollowedConfiguration {
  configurations: readonly ServiceConfiguration[]
  pending: PendingDefinitions
  settings: StoredSettings
  firstUser: ConfiguredFirstUser | null
}

/** Stores what the configuration file defines in the cluster, and starts the connectors. */
export async function applyConfiguration(
  node: NodeParts & { audit: NodeAudit },
  connectors: NodeConnectors,
  settings: StoredSettings,
): Promise<FollowedConfiguration> {
  const { config, context, services, ranges, workers, clock, stops } = node
  const configurations = [
    ...[connectors, ...services.running].flatMap(({ configuration }) => configuration ?? []),
    openConfiguredRoles(node),
  ]
  const pending = new PendingDefinitions({
    configurations,
    local: ranges.meta,
    barriers: services.parts.barriers,
    changed: (update) => workers?.setBarriers(update),
    clock,
  })
  stops.push(() => pending.stop())
  connectors.manager.start()
  await settings.apply(config)
  for (const each of configurations) each.apply(config, context.configSource?.initial.ambiguous)
  const [firstUser] = await Promise.all([
    startFirstUser(node),
    ...configurations.map((each) => each.applied(CONFIGURED_MS_MAX)),
    startPrefixCheck(node, CONFIGURED_MS_MAX),
    startDefaultLifting(node, CONFIGURED_MS_MAX),
  ])
  pending.enforce()
  return { configurations, pending, settings, firstUser }
}

/** Applies the settings and definitions of a reloaded file. */
export async function reloadSettings(
  { plugins, ranges, configured }: NodeParts & { configured: FollowedConfiguration | null },
  { config, hidden, ambiguous }: Pick<LoadedConfig, 'config' | 'hidden' | 'ambiguous'>,
): Promise<void> {
  plugins.settings.configure(config.tenants)
  ranges.clusterSettings.publish(reportOf({ config, hidden }))
  await Promise.all([configured?.settings.apply(config), configured?.firstUser?.apply(config)])
  for (const each of configured?.configurations ?? []) each.apply(config, ambiguous)
}
