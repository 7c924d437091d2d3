/** A cluster of three nodes that a release has run until all were killed under load, with the state of its clients. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Fleet, using } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'
import { writeArchive } from '../archive.ts'
import { NEVER } from '../client.ts'
import type { Installation } from '../installation.ts'
import { fixtureOf, hasDeclaredGroups, type Release } from '../release.ts'
import { type Groups, Workload, type WorkloadState } from '../upgrade/workload.ts'
import { startForRecording } from './nodes.ts'

/** The file in the archive, beside the data directories. */
const CLIENTS_FILE = 'clients.json'
/** The nodes are killed after this many acknowledgements. More would make the archive large. */
const MESSAGES = 200
/** No queue reaches its limit, and no session expires. */
const SETTINGS = { sessionExpirySecondsMax: NEVER, queueMessagesMax: 1_000_000 }
/** A lost connection counts as an attempt, and no job may become a dead letter. */
const DECLARED = ['load/#', '--order-key', 'topic', '--attempts', '100']

export const killedClusterOf = (release: Release): string => fixtureOf(release, 'killed-cluster.tar.gz')

function groupsOf(release: Release): Groups {
  // A declared group grants QoS 1 at most.
  const named = (name: string): Groups['online'] => [
    { filter: `$oshare/ordered-${name}/load/#`, qos: 2 },
    ...(hasDeclaredGroups(release) ? [{ filter: `$share/declared-${name}/load/#`, qos: 1 } as const] : []),
  ]
  return { online: named('online'), offline: named('offline') }
}

function workloadOf(release: Release, { nodes }: Fleet): Workload {
  const ports = nodes.map(({ mqttPort }) => mqttPort)
  return new Workload(ports, groupsOf(release))
}

export async function recordKilledCluster(name: Release, release: Installation): Promise<void> {
  await using(async (fleet) => {
    const nodes = await startForRecording(fleet, release, 3)
    await nodes[0]!.call('PUT', '/settings', { settings: SETTINGS })
    for (const group of hasDeclaredGroups(name) ? ['declared-online', 'declared-offline'] : [])
      await nodes[0]!.runUntilOk('groups', 'create', group, ...DECLARED)
    const workload = workloadOf(name, fleet)
    try {
      for (const node of nodes.keys()) await workload.beforeStop(node)
      await workload.start()
      await until('half of the messages', () => workload.acknowledged >= MESSAGES / 2)
      workload.move()
      await workload.progress(1)
      await until('all messages', () => workload.acknowledged >= MESSAGES)
      for (const node of nodes) await node.assertAlive()
      await fleet.kill()
    } finally {
      workload.stop()
    }
    writeFileSync(join(fleet.directory, CLIENTS_FILE), JSON.stringify(workload.save()))
    writeArchive(killedClusterOf(name), fleet.directory, [release.root])
    console.log(`Killed the cluster: ${workload.summary()}`)
  })
}

/** Reconnects the recorded clients to the fleet into which their cluster was extracted. */
export function resumeClients(release: Release, fleet: Fleet): Workload {
  const state: WorkloadState = JSON.parse(readFileSync(join(fleet.directory, CLIENTS_FILE), 'utf8'))
  const workload = workloadOf(release, fleet)
  workload.resume(state)
  return workload
}
