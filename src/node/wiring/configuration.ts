import type { LoadedConfig } from '../../config/index.ts'
import type { NodeAudit } from '../../features/audit/wiring.ts'
import type { FeatureConfiguration } from '../../features/descriptor.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import { startDefaultLifting, startPrefixCheck } from '../../features/tenant/wiring.ts'
import { openConfiguredRoles } from '../../features/users/wiring.ts'
import { reportOf } from '../../runtime/settings/report.ts'
import { type Stops, stopInReverse } from '../../runtime/stops.ts'
import { CONFIGURED_MS_MAX, PendingDefinitions } from '../pending-definitions.ts'
import type { StoredSettings } from '../stored-settings.ts'
import type { Baseline } from './baseline.ts'
import type { NodeConnectors } from './connectors.ts'
import { type ConfiguredFirstUser, startFirstUser } from './first-user.ts'

/** The parts of a node that store the definitions of its configuration file in the cluster. */
export interface FollowedConfiguration {
  configurations: readonly FeatureConfiguration[]
  pending: PendingDefinitions
  settings: StoredSettings
  firstUser: ConfiguredFirstUser | null
  /** The latest file, while nothing is stored because a baseline gate is kept closed. */
  postponed: Postponed | null
}

type Postponed = { config: LoadedConfig['config']; emptyLimits: LoadedConfig['emptyLimits'] | undefined }

/**
 * Stores what the configuration file defines in the cluster, and starts the connectors. While a baseline gate is kept
 * closed, it returns first, and does both when that ends.
 */
export async function applyConfiguration(
  node: NodeParts & { audit: NodeAudit; baseline: Baseline },
  connectors: NodeConnectors,
  settings: StoredSettings,
): Promise<FollowedConfiguration> {
  const { config, context, dataPlane, ranges, workers, baseline, clock, stops } = node
  const configurations = [
    ...[connectors, ...dataPlane.running].flatMap(({ configuration }) => configuration ?? []),
    openConfiguredRoles(node),
  ]
  const pending = new PendingDefinitions({
    configurations,
    local: ranges.meta,
    barriers: dataPlane.parts.barriers,
    changed: (update) => workers?.setBarriers(update),
    clock,
  })
  stops.push(() => pending.stop())
  const postponed = { config, emptyLimits: context.configSource?.initial.emptyLimits }
  const followed: FollowedConfiguration = { configurations, pending, settings, firstUser: null, postponed }
  // A postponed start may still be adding steps when the shutdown has taken the node's list.
  const ownStops: Stops = []
  stops.push(() => stopInReverse(ownStops))
  const start = async (): Promise<void> => {
    const { config, emptyLimits } = followed.postponed!
    followed.postponed = null
    const parts = { ...node, config, stops: ownStops }
    connectors.manager.start()
    await settings.apply(config)
    for (const each of configurations) each.apply(config, emptyLimits)
    await Promise.all([
      startFirstUser(parts).then((firstUser) => (followed.firstUser = firstUser)),
      ...configurations.map((each) => each.applied(CONFIGURED_MS_MAX)),
      startPrefixCheck(parts, CONFIGURED_MS_MAX),
      startDefaultLifting(parts, CONFIGURED_MS_MAX),
    ])
    pending.enforce()
  }
  if (baseline.isKeptClosed) await baseline.registered(CONFIGURED_MS_MAX)
  if (baseline.isKeptClosed) baseline.whenOpen(start)
  else await start()
  return followed
}

/** Applies the settings and definitions of a reloaded file. */
export async function reloadSettings(
  { plugins, ranges, configured }: NodeParts & { configured: FollowedConfiguration | null },
  { config, hidden, emptyLimits }: Pick<LoadedConfig, 'config' | 'hidden' | 'emptyLimits'>,
): Promise<void> {
  plugins.settings.configure(config.tenants)
  ranges.clusterSettings.publish(reportOf({ config, hidden }))
  if (configured?.postponed) return void (configured.postponed = { config, emptyLimits })
  await Promise.all([configured?.settings.apply(config), configured?.firstUser?.apply(config)])
  for (const each of configured?.configurations ?? []) each.apply(config, emptyLimits)
}
