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
import { apiTokens, mqttOptions } from '../options.ts'
import type { Plugins } from '../plugins.ts'
import { ConfigReloader } from '../reloader.ts'
import type { Services } from '../services.ts'
import type { WorkerPool } from '../workers/pool.ts'
import type { NodeConnectors } from './connectors.ts'

export interface ReloadParts {
  config: Config
  context: ServingContext
  cluster: ClusterNode
  plugins: Plugins
  connectors: NodeConnectors
  services: Services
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
  const { config, context, connectors } = parts
  const configurations = configurationsOf(parts.services, context)
  const check = async (next: Config) => [
    ...(await checkReloadedFiles(next)),
    ...connectors.manager.conflicts(next.connectors),
    ...configurations.flatMap((each) => each.conflicts(next)),
  ]
  const warnings = (before: Config, after: Config) => configurations.flatMap((each) => each.warnings(before, after))
  const source = context.configSource ?? fixedSource(config)
  return new ConfigReloader(
    source,
    { check, warnings, apply: (next, previous, ambiguous) => apply(parts, next, previous, ambiguous) },
    context.log,
  )
}

/** Returns how the services follow the configuration file. A worker leaves that to its main process. */
export function configurationsOf({ running }: Services, { worker }: ServingContext): ServiceConfiguration[] {
  return worker === undefined ? running.flatMap(({ configuration }) => configuration ?? []) : []
}

function fixedSource(config: Config): ConfigSource {
  const initial = { config, origins: new Map(), hidden: new Set<string>(), warnings: [] }
  return { initial, load: () => initial }
}

async function apply(
  parts: ReloadParts,
  config: Config,
  previous: Config,
  ambiguous: LoadedConfig['ambiguous'],
): Promise<string[]> {
  const { cluster, plugins, connectors, logLevels, mqtt, listening } = parts
  const api = await parts.api()
  if (config.log.level !== previous.log.level) logLevels.configure(config.log.level)
  const tokens = apiTokens(config)
  if (!isDeepStrictEqual(tokens, apiTokens(previous))) {
    api?.setTokens(tokens)
    cluster.rpcAccess.setTokens(tokens)
  }
  plugins.settings.configure(config.tenants)
  mqtt?.setLimits(mqttOptions(config))
  connectors.manager.reconfigure(config.connectors)
  for (const each of configurationsOf(parts.services, parts.context)) each.apply(config, ambiguous)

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
  await parts.workers?.reload(config)
  return files
}
