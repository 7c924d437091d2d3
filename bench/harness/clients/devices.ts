/** Points the devices of `flockmq bench fleet` at a local cluster. */
import { setTimeout as delay } from 'node:timers/promises'
import { Fleet } from '../../../src/loadgen/fleet/fleet.ts'
import { formatFleetSample } from '../../../src/loadgen/fleet/result.ts'
import type { FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import type { LocalClusterNode } from '../brokers/local-cluster.ts'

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

/** Runs a fleet and logs its progress, until `use` has finished. */
export async function withFleet<Result>(
  spec: FleetSpec,
  log: (line: string) => void,
  use: (fleet: Fleet) => Promise<Result>,
): Promise<Result> {
  const fleet = new Fleet(spec, { onSample: (sample) => log(formatFleetSample(sample)) })
  try {
    await fleet.start()
    return await use(fleet)
  } finally {
    await fleet.stop(true)
    for (const [reason, count] of fleet.recorder.reasons) log(`${count} times: ${reason}`)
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
