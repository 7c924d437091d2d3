/** Points the devices of `flockmq bench fleet` at a local cluster. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Fleet } from '../../src/loadgen/fleet/fleet.ts'
import type { FleetSpec } from '../../src/loadgen/fleet/spec.ts'
import type { LocalClusterNode } from '../cluster/local-cluster.ts'

const POLL_MS = 50

export function fleetSpec(
  nodes: readonly LocalClusterNode[],
  given: Partial<FleetSpec> & { devices: number },
): FleetSpec {
  return {
    brokers: nodes.map(({ target }) => ({ url: `mqtt://${target.host}:${target.port}` })),
    sourceAddresses: [],
    version: 4,
    clean: false,
    arrivalSeconds: 5,
    intervalSeconds: 60,
    timeoutSeconds: 15,
    retryPauseSeconds: 5,
    payloadBytes: 100,
    topicPrefix: '',
    clientIdPrefix: '',
    ...given,
  }
}

/** Waits until all devices are online. Returns false if that takes more than `secondsMax`. */
export async function untilOnline(fleet: Fleet, secondsMax: number): Promise<boolean> {
  const endSeconds = fleet.seconds + secondsMax
  while (fleet.recorder.counts.online < fleet.acknowledged.length) {
    if (fleet.seconds > endSeconds) return false
    await Promise.race([delay(POLL_MS), fleet.failure])
  }
  return true
}
