/** Data directories of 0.3.0 that have run 0.8.0, while the gates of the releases in between stayed closed. */
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import { writeArchive } from '../archive.ts'
import { Client, NEVER } from '../client.ts'
import type { Installation } from '../installation.ts'
import { fixtureOf } from '../release.ts'
import type { Gate } from '../upgrade/cluster.ts'
import { startForRecording } from './nodes.ts'

export const CLOSED_GATES_RELEASES = { old: '68417114', upgraded: '5243c3a9' } as const

/** The single node n1. Its gates were held before the upgrade, and still are. */
export const HELD_GATES = fixtureOf(CLOSED_GATES_RELEASES.upgraded, 'held-gates.tar.gz')
/** Three nodes without a hold. n3 was killed before the upgrade, so only n1 and n2 have run 0.8.0. */
export const DEAD_MEMBER = fixtureOf(CLOSED_GATES_RELEASES.upgraded, 'dead-member.tar.gz')

/** The filter of each offline session. */
const READERS = { session: 'backlog', member: '$oshare/line/backlog' }
const WRITTEN = { old: ['old-1', 'old-2', 'old-3'], upgraded: ['upgraded-1', 'upgraded-2', 'upgraded-3'] }
const PAYLOADS = [...WRITTEN.old, ...WRITTEN.upgraded]

/** What {@link readBacklogs} returns for either archive. */
export const BACKLOGS = { session: PAYLOADS, member: PAYLOADS }

/** Resumes the sessions of either archive, and returns the messages that they get. */
export async function readBacklogs(node: NodeProcess): Promise<Record<string, string[]>> {
  const backlogs: Record<string, string[]> = {}
  for (const clientId of Object.keys(READERS)) {
    const client = await Client.connect(node.mqttPort, clientId)
    const payloads: string[] = []
    while (!payloads.includes(PAYLOADS.at(-1)!)) {
      const { payload, messageId } = await client.next('publish')
      payloads.push(payload.toString())
      client.send({ cmd: 'puback', messageId: messageId! })
    }
    await client.disconnect()
    backlogs[clientId] = payloads
  }
  return backlogs
}

export async function recordClosedGates(old: Installation, upgraded: Installation): Promise<void> {
  for (const archive of [HELD_GATES, DEAD_MEMBER]) {
    await using(async (fleet) => {
      const nodes = await startForRecording(fleet, old, archive === HELD_GATES ? 1 : 3)
      const first = nodes[0]!
      await first.call('PUT', '/settings', { settings: { sessionExpirySecondsMax: NEVER } })
      for (const [clientId, filter] of Object.entries(READERS)) {
        const client = await Client.connect(first.mqttPort, clientId)
        await client.subscribe(filter, 1)
        await client.disconnect()
      }
      await publish(first, WRITTEN.old)
      if (archive === HELD_GATES) await first.call('PUT', '/gates/hold')
      else await nodes[2]!.kill()

      const running = nodes.filter(({ up }) => up)
      await Promise.all(running.map((node) => node.stop()))
      await Promise.all(running.map((node) => node.start(upgraded.program)))
      await fleet.ready()
      await until('the upgraded nodes have registered', async () => {
        const { gates } = await first.call<{ gates: Gate[] }>('GET', '/gates')
        const closed = gates.filter(({ open }) => !open)
        return closed.length > 0 && closed.every(({ lacking }) => lacking.length === nodes.length - running.length)
      })
      await publish(first, WRITTEN.upgraded)
      await Promise.all(running.map((node) => node.stop()))
      writeArchive(archive, fleet.directory, [old.root, upgraded.root])
    })
  }
}

async function publish(node: NodeProcess, payloads: readonly string[]): Promise<void> {
  const publisher = await Client.connect(node.mqttPort, 'publisher', { clean: true })
  for (const payload of payloads) await publisher.publish('backlog', payload)
  await publisher.disconnect()
}
