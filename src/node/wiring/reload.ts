import { isDeepStrictEqual } from 'node:util'
import type { Api } from '../../api/index.ts'
import { generatesToken } from '../../config/authentication-keys.ts'
import type { Config, LoadedConfig } from '../../config/index.ts'
import { AuthenticationFile } from '../../data-dir/authentication-file.ts'
import { checkReloadedFiles } from '../../features/config/check-files.ts'
import { ConfigReloader } from '../../features/config/reloader.ts'
import type { LogLevels } from '../../features/maintenance/log-levels.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import type { ConfigSource } from '../../process/context.ts'
import { callerBudget } from '../../process/limits.ts'
import { acceptedTokens, apiTokens, maskConfiguredSecrets } from '../../runtime/api-tokens.ts'
import type { BrokerNode } from '../broker-node.ts'
import { mqttOptions } from '../options.ts'
import { CONFIGURED_MS_MAX } from '../pending-definitions.ts'
import { reloadSettings } from './configuration.ts'

export interface ReloadParts extends NodeParts, Pick<BrokerNode, 'configured' | 'listening' | 'ports'> {
  logLevels: LogLevels
  /**
   * Resolves with the HTTP server once it has started, or with null in a worker process. The server does not exist yet
   * when the configuration reloader is created, because the server needs the reloader for its reload endpoint.
   */
  api(): Promise<Api | null>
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

function fixedSource(config: Config): ConfigSource {
  const initial = { config, origins: new Map(), hidden: new Set<string>(), warnings: [] }
  return { initial, load: () => initial }
}

async function apply(
  parts: ReloadParts,
  config: Config,
  previous: Config,
  keys: Pick<LoadedConfig, 'emptyLimits' | 'hidden' | 'origins'>,
): Promise<string[]> {
  const { context, cluster, plugins, configured, logLevels, mqtt, listening } = parts
  const api = await parts.api()
  if (config.log.level !== previous.log.level) logLevels.configure(config.log.level)
  cluster.setSeeds(config.cluster.seeds)
  maskConfiguredSecrets(config)
  const tokens = acceptedTokens(config, context)
  if (generatesToken(previous) || !isDeepStrictEqual(tokens, apiTokens(previous))) {
    api?.setTokens(tokens)
    cluster.rpc.setTokens(tokens)
  }
  if (context.worker === undefined) new AuthenticationFile(context).record({ ...keys, config }, context.log)
  cluster.callerMemory.setBudget(callerBudget(config))
  mqtt?.setLimits(mqttOptions(config, parts.ports.resources))
  await reloadSettings(parts, { ...keys, config })

  const files: string[] = []
  for (const listener of listening) {
    const { name } = listener
    if (await listener.refreshCertificates(config.mqtt.listeners[name]!.tls)) files.push(`mqtt.listeners.${name}.tls`)
  }
  if (await api?.refreshCertificates(config.api.tls)) files.push('api.tls')
  if (await cluster.rpc.refreshCertificates(config.rpc.tls)) files.push('rpc.tls')
  if (await plugins.refreshAuthFiles(config.plugins.authFile)) files.push('plugins.authFile')
  for (const [name, { authFile }] of Object.entries(config.mqtt.listeners)) {
    if (await plugins.refreshAuthFiles(authFile, name)) files.push(`mqtt.listeners.${name}.authFile`)
  }
  // The warnings need the outcome of every change, even of one that gets no barrier.
  const applied = configured?.configurations.map((each) => each.applied(CONFIGURED_MS_MAX)) ?? []
  await Promise.all([configured?.pending.settle(), ...applied])
  configured?.pending.enforce()
  // The workers get the barriers first, so their responses confirm those too.
  await parts.workers?.reload(config)
  return files
}
