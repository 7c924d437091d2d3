import { type Logger, silentLogger } from '../../src/base/logging.ts'
import type { MqttOptions } from '../../src/mqtt/index.ts'
import type { TenantSettings } from '../../src/plugin/index.ts'
import type { BrokerWorld } from './world.ts'

/** The production defaults, except that the simulation has no sockets and no per-process memory limit. */
export const MQTT_OPTIONS: MqttOptions = {
  listeners: [],
  packetBytesMax: 1 << 20,
  connectTimeoutMs: 10_000,
  connectionsMax: 100_000,
  connectionRatePerSecond: 100_000,
  handshakesMax: 256,
  outputBytesPerConnectionMax: 1 << 20,
  processBytesMax: Number.POSITIVE_INFINITY,
  heldBytesMax: 1 << 28,
  flapping: { enabled: false, disconnectsMax: 3, windowSeconds: 60, banSeconds: 300, clientsMax: 100 },
  inFlight3Max: 4_096,
  inFlightBytesMax: 1_048_576,
}

export const SETTINGS: Partial<TenantSettings> = {}

/** The tenant that has presence turned on. */
export const PRESENCE_TENANT = 'seen'

/** Returns a logger whose lines go to the world. */
export function watchLog(it: BrokerWorld, node: string): Logger {
  const say = (level: string) => (fields: object, message: string) => it.recordLog(level, node, fields, message)
  return {
    ...silentLogger,
    info: say('info'),
    warn: say('warn'),
    error: (fields, message) => {
      it.recordLog('error', node, fields, message)
      const { err } = fields as { err?: unknown }
      it.onErrorLine(node, new Error(`${node}: ${message}`, { cause: err }))
    },
  }
}
