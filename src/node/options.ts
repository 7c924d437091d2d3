import { fileURLToPath } from 'node:url'
import { servesLocalPagesOnly } from '../config/authentication-keys.ts'
import type { Config } from '../config/index.ts'
import type { MqttOptions } from '../mqtt/index.ts'
import { connectionsWithin } from '../process/fd-limit.ts'
import { processLimits } from '../process/limits.ts'

/** Path of the program that a worker runs. It is relative to this module, which the build leaves in the same place. */
export const workerProgram = fileURLToPath(new URL('./workers/main.ts', import.meta.url))
/** Path of the program that tries a store after repeated crashes. */
export const probeProgram = fileURLToPath(new URL('./repair/probe-main.ts', import.meta.url))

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
