import { silentLogger } from '../../../src/base/logging.ts'
import { type Config, loadConfig } from '../../../src/config/index.ts'
import type { LeveledLogger } from '../../../src/telemetry/logging.ts'
import type { BrokerWorld } from './world.ts'

/** The tenant that has presence turned on. */
export const PRESENCE_TENANT = 'seen'

/**
 * Loads a configuration with these `--set` arguments. The defaults are those of production, except that a simulated
 * node has no sockets and no per-process memory limit.
 */
export function configOf(settings: readonly string[]): Config {
  const machine = { hostName: 'sim', memoryBytes: 2 ** 33, cores: 2 }
  const { config } = loadConfig({ file: null, settings: ['cluster.name=sim', ...settings], environment: {}, machine })
  const listeners = { tcp: { ...config.mqtt.listeners.tcp!, enabled: false } }
  const limits = { ...config.mqtt.limits, processBytesMax: Number.POSITIVE_INFINITY }
  return { ...config, mqtt: { ...config.mqtt, listeners, limits } }
}

/** A healthy cluster has stored reloaded settings within this time. */
export const STORING_MS = 1_000

export const DEFAULT_CONFIG = configOf([`tenants.${PRESENCE_TENANT}.presence=true`])

export function notSimulated(): never {
  throw new Error('The simulator does not support this operation')
}

/** Returns a logger whose lines go to the world. */
export function watchLog(it: BrokerWorld, node: string): LeveledLogger {
  const say = (level: string) => (fields: object, message: string) => it.recordLog(level, node, fields, message)
  return {
    ...silentLogger,
    level: 'info',
    info: say('info'),
    warn: say('warn'),
    error: (fields, message) => {
      it.recordLog('error', node, fields, message)
      const { err } = fields as { err?: unknown }
      it.onErrorLine(node, new Error(`${node}: ${message}`, { cause: err }))
    },
  }
}
