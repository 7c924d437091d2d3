import { fileURLToPath } from 'node:url'
import type { ApiToken } from '../api/index.ts'
import { clientsHeapBytes } from '../base/io/heap-limits.ts'
import { generatesToken, servesLocalPagesOnly } from '../config/authentication-keys.ts'
import type { Config } from '../config/index.ts'
import { splitSecrets } from '../config/secret-list.ts'
import type { TenantId } from '../domain/ids.ts'
import type { MqttOptions } from '../mqtt/index.ts'
import { maskSecrets } from '../rpc/access/token-masking.ts'
import type { NodeContext } from './contract.ts'
import { ensureGeneratedToken, TOKEN_FILE } from './data-dir/token-file.ts'
import { connectionsWithin, openFilesMax } from './fd-limit.ts'
import { heapBytesMax } from './memory-limits.ts'

/** Path of the program that a worker runs. It is relative to this module, which the build leaves in the same place. */
export const workerProgram = fileURLToPath(new URL('./workers/main.js', import.meta.url))
/** Path of the program that tries a store after repeated crashes. */
export const probeProgram = fileURLToPath(new URL('./repair/probe-main.js', import.meta.url))

export interface ProcessLimits {
  filesMax: number
  heapBytesMax: number
}

export function processLimits(): ProcessLimits {
  return { filesMax: openFilesMax(), heapBytesMax: heapBytesMax() }
}

/** The budget for clients as it applies to API callers, which may hold all of their part on the heap. */
export function callerBudget(config: Config): number {
  return Math.min(config.mqtt.limits.heldBytesMax, clientsHeapBytes(heapBytesMax()))
}

/** Derives the options of the MQTT server from the configuration. */
export function mqttOptions(config: Config, own = processLimits()): MqttOptions {
  const { limits, flapping, listeners } = config.mqtt
  return {
    listeners: Object.entries(listeners)
      .filter(([, listener]) => listener.enabled)
      .map(([name, listener]) => ({ name, ...listener, localPagesOnly: servesLocalPagesOnly(config, listener) })),
    packetBytesMax: limits.packetBytesMax,
    connectTimeoutMs: limits.connectTimeoutSeconds * 1000,
    connectionsMax: connectionsWithin(own.filesMax, limits.connectionsMax, config.node.workers),
    processConnectionsMax: connectionsWithin(own.filesMax, limits.connectionsMax, 1),
    connectionRatePerSecond: limits.connectionRatePerSecond,
    handshakesMax: limits.handshakesMax,
    outputBytesPerConnectionMax: limits.outputBytesPerConnectionMax,
    processBytesMax: limits.processBytesMax,
    heapBytesMax: own.heapBytesMax,
    heldBytesMax: limits.heldBytesMax,
    inFlight3Max: limits.inFlight3Max,
    inFlightBytesMax: limits.inFlightBytesMax,
    flapping,
  }
}

/** Lists the configured API tokens. `api.token` has the admin role. A value such as `old,new` gives several. */
export function apiTokens({ api }: Pick<Config, 'api'>): ApiToken[] {
  const tokens = Object.entries(api.tokens).map(([name, { token, role, tenant }]): ApiToken => {
    return { name, token: token!, role, tenant: tenant as TenantId | null }
  })
  if (api.token !== null) tokens.unshift({ name: 'api.token', token: api.token, role: 'admin', tenant: null })
  // The whole value stays valid too, because earlier releases read it as one token.
  return tokens.flatMap((each) =>
    [...new Set([...splitSecrets(each.token), each.token])].map((token) => ({ ...each, token })),
  )
}

/** Lists the tokens that a node accepts besides the stored ones: the configured ones, or else the one that it generates. */
export function acceptedTokens(config: Config, { dataPath, log }: Pick<NodeContext, 'dataPath' | 'log'>): ApiToken[] {
  if (!generatesToken(config)) return apiTokens(config)
  const token = ensureGeneratedToken(dataPath, log)
  maskSecrets([token])
  return [{ name: `data/${TOKEN_FILE}`, token, role: 'admin', tenant: null }]
}

/** Keeps the configured API tokens, cluster secrets and OpenID client secret out of this process's log and events. */
export function maskConfiguredSecrets(config: Pick<Config, 'api' | 'cluster'>): void {
  const { clientSecret } = config.api.oidc
  maskSecrets([...apiTokens(config).map(({ token }) => token), ...config.cluster.secret, clientSecret ?? ''])
}
