/** Fits a fleet into this machine's file descriptors and ephemeral ports. */
import { readFileSync } from 'node:fs'
import { BrokerError } from '../../base/errors.ts'
import { hostAndPort } from '../../mqtt-client/transport.ts'
import { loopbackSource } from '../source-address.ts'
import type { FleetSpec } from './spec.ts'

const SHARDS_MAX = 64
/** File descriptors that a shard needs besides its connections. */
const FILES_RESERVED = 100
/** Keeps a shard's heap and its garbage collection pauses small, however high the open file limit is. */
const DEVICES_PER_SHARD_MAX = 20_000
/** With more TLS devices, a shard's handshakes delay its timers and reports by many seconds. */
const TLS_DEVICES_PER_SHARD = 4_000
/** The assumed open file limit where the system does not report one. It is macOS's usual limit. */
const FILES_ASSUMED = 10_240

/**
 * Returns the number of processes for a fleet.
 * @param filesMax the open file limit of a process, or Infinity if it is unknown
 */
export function shardsFor(devices: number, filesMax: number): number {
  const files = Number.isFinite(filesMax) ? filesMax : FILES_ASSUMED
  const shards = Math.ceil(devices / Math.max(1, Math.min(DEVICES_PER_SHARD_MAX, files - FILES_RESERVED)))
  if (shards <= SHARDS_MAX) return shards
  const needed = Math.ceil(devices / SHARDS_MAX) + FILES_RESERVED
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `${devices} devices need an open file limit of at least ${needed}, but it is ${files}: raise it with ulimit -n`,
  )
}

/** Returns the number of processes that keeps a fleet's TLS handshakes from distorting its results. */
export function shardsForHandshakes({ devices, brokers }: Pick<FleetSpec, 'devices' | 'brokers'>): number {
  const usesTls = brokers.some(({ url }) => /^(mqtts|wss):/.test(url))
  return usesTls ? Math.min(SHARDS_MAX, Math.ceil(devices / TLS_DEVICES_PER_SHARD)) : 1
}

/**
 * Throws if the devices cannot all be connected at one time. A socket that is bound to a source address takes a port of
 * that address. An unbound socket takes a port only for its destination.
 */
export function checkPorts(spec: Pick<FleetSpec, 'devices' | 'brokers' | 'sourceAddresses'>, ports: number): void {
  const { devices, brokers, sourceAddresses } = spec
  const urls = brokers.map(({ url }) => new URL(url))
  const isUnlimited = (url: URL) =>
    url.protocol === 'mqtt+unix:' ||
    (sourceAddresses.length === 0 && loopbackSource(hostAndPort(url).host, 0) !== undefined)
  const available = ports * (sourceAddresses.length || urls.length)
  if (devices <= available || urls.some(isUnlimited)) return
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `${devices} devices need more than the ${available} source ports that are available: give ` +
      `${Math.ceil(devices / ports)} addresses of this machine with --source-address, or widen net.ipv4.ip_local_port_range`,
  )
}

/** Returns the number of ephemeral ports of one address, or Infinity if it is unknown. */
export function ephemeralPorts(): number {
  try {
    const [first, last] = readFileSync('/proc/sys/net/ipv4/ip_local_port_range', 'latin1').trim().split(/\s+/)
    return Number(last) - Number(first) + 1
  } catch {
    return Number.POSITIVE_INFINITY
  }
}
