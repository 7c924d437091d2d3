import { isDeepStrictEqual } from 'node:util'
import type { LogLevels } from '../../admin/maintenance/log-levels.ts'
import type { Api } from '../../api/index.ts'
import type { Config, LoadedConfig } from '../../config/index.ts'
import type { MqttServer } from '../../mqtt/index.ts'
import type { Listener } from '../../mqtt/listener/contract.ts'
import type { ServiceConfiguration } from '../../services/descriptor.ts'
import { checkReloadedFiles } from '../check-files.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { ConfigSource, ServingContext } from '../contract.ts'
import { AuthenticationFile } from '../data-dir/authentication-file.ts'
import { apiTokens, maskConfiguredSecrets, mqttOptions } from '../options.ts'
import { PendingDefinitions } from '../pending-definitions.ts'
import type { Plugins } from '../plugins.ts'
import { ConfigReloader } from '../reloader.ts'
import { reportOf } from '../settings/report.ts'
import type { StoredSettings } from '../settings/stored-settings.ts'
import type { WorkerPool } from '../workers/pool.ts'
import type { NodeConnectors } from './connectors.ts'
import type { ConfiguredFirstUser } from './first-user.ts'
import type { NodeParts } from './parts.ts'

/** The parts of a node that store the definitions of its configuration file in the cluster. */
export interface FollowedConfiguration {
  configurations: readonly ServiceConfiguration[]
  pending: PendingDefinitions
  settings: StoredSettings
  firstUser: ConfiguredFirstUser | null
}

export interface ReloadParts {
  config: Config
  context: ServingContext
  cluster: ClusterNode
  ranges: NodeParts['ranges']
  plugins: Plugins
  /** Null in a worker. */
  configured: FollowedConfiguration | null
  logLevels: LogLevels
  /** The MQTT server, or null if this node has no mqtt role. */
  mqtt: MqttServer | null
  listening: readonly Listener[]
  /**
   * Resolves with the HTTP server once it has started, or with null in a worker process. The server does not exist yet
   * when the configuration reloader is created, because the server needs the reloader for its reload endpoint.
   */
  api(): Promise<Api | null>
  workers: WorkerPool | null
}

/**
 * Creates the reloader, which applies a changed configuration to the running modules. It must apply every key that the
 * configuration schema marks with `reload`.
 */
export function createReloader(parts: ReloadParts): ConfigReloader {
  const { config, context, configured } = parts
  const configurations = configured?.configurations ?? []
  const check = async (next: Config) => [
    ...(await checkReloadedFiles(next)),
    ...configurations.flatMap((each) => each.conflicts(next)),
  ]
  const warnings = (before: Config, after: Config) => [
    ...configurations.flatMap((each) => each.warnings(before, after)),
    ...(configured?.settings.warnings() ?? []),
    ...(configured?.firstUser?.warnings(before) ?? []),
    ...(configured?.pending.notices ?? []),
    ...parts.listening.flatMap(({ trust }) => trust?.warning ?? []),
  ]
  const omissions = (next: LoadedConfig) => new AuthenticationFile(context).problems(next)
  const source = context.configSource ?? fixedSource(config)
  return new ConfigReloader(
    source,
    { check, omissions, warnings, apply: (next, previous, keys) => apply(parts, next, previous, keys) },
    context.log,
  )
}

export function followConfiguration(
  { services, ranges, workers, clock }: Omit<NodeParts, 'mqtt'>,
  connectors: NodeConnectors,
  settings: StoredSettings,
): Omit<FollowedConfiguration, 'firstUser'> {
  const configurations = [connectors, ...services.running].flatMap(({ configuration }) => configuration ?? [])
  const pending = new PendingDefinitions({
    configurations,
    local: ranges.meta,
    barriers: services.parts.barriers,
    changed: (update) => workers?.setBarriers(update),
    clock,
  })
  return { configurations, pending, settings }
}

function fixedSource(config: Config): ConfigSource {
  const initial = { config, origins: new Map(), hidden: new Set<string>(), warnings: [] }
  return { initial, load: () => initial }
}

async function apply(
  parts: ReloadParts,
  config: Config,
  previous: Config,
  { ambiguous, hidden, origins }: Pick<LoadedConfig, 'ambiguous' | 'hidden' | 'origins'>,
): Promise<string[]> {
  const { context, cluster, plugins, configured, logLevels, mqtt, listening } = parts
  const api = await parts.api()
  if (config.log.level !== previous.log.level) logLevels.configure(config.log.level)
  cluster.setSeeds(config.cluster.seeds)
  maskConfiguredSecrets(config)
  const tokens = apiTokens(config)
  if (!isDeepStrictEqual(tokens, apiTokens(previous))) {
    api?.setTokens(tokens)
    cluster.rpcAccess.setTokens(tokens)
  }
  if (context.worker === undefined) new AuthenticationFile(context).record({ config, origins }, context.log)
  plugins.settings.configure(config.tenants)
  parts.ranges.clusterSettings.publish(reportOf({ config, hidden }))
  mqtt?.setLimits(mqttOptions(config))
  await Promise.all([configured?.settings.apply(config), configured?.firstUser?.apply(config)])
  for (const each of configured?.configurations ?? []) each.apply(config, ambiguous)

  const files: string[] = []
  for (const listener of listening) {
    const { name } = listener
    if (await listener.refreshCertificates(config.mqtt.listeners[name]!.tls)) files.push(`mqtt.listeners.${name}.tls`)
  }
  if (await api?.refreshCertificates(config.api.tls)) files.push('api.tls')
  if (await cluster.rpcAccess.refreshCertificates(config.rpc.tls)) files.push('rpc.tls')
  if (await plugins.refreshAuthFiles(config.plugins.authFile)) files.push('plugins.authFile')
  for (const [name, { authFile }] of Object.entries(config.mqtt.listeners)) {
    if (await plugins.refreshAuthFiles(authFile, name)) files.push(`mqtt.listeners.${name}.authFile`)
  }
  // The workers get the barriers first, so their responses confirm those too.
  await configured?.pending.settle()
  await parts.workers?.reload(config)
  return files
}
