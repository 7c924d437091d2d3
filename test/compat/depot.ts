/** The tenant `depot` in the fixtures of the releases that have declared groups. */

import type { NodeProcess } from '../support/node-process.ts'
import { until } from '../support/wait.ts'
import type { Command } from './administration.ts'
import { Client } from './client.ts'

export const DEPOT_USER = { username: 'depot/worker', clean: true }
export const PACKERS = { filter: '$share/packers/parcels/#', route: '/tenants/depot/declared-groups/packers' }
export const PARCELS = { rejected: 'rejected', waiting: ['failed twice', 'second', 'third'] }

/** Leaves an ordered declared group without workers. It has a dead letter, and its next job was on two lost connections. */
export async function writeDepot(node: NodeProcess, flockmq: Command): Promise<void> {
  const settings = ['--order-key', 'topic', '--attempts', '3', '--window', '1']
  await flockmq(['groups', 'create', 'packers', 'parcels/#', '--tenant', 'depot', ...settings])
  const publisher = await Client.connect(node.mqttPort, 'publisher', DEPOT_USER)
  for (const job of [PARCELS.rejected, ...PARCELS.waiting]) await publisher.publish('parcels/1', job)
  await publisher.disconnect()

  for (const clientId of ['first', 'second']) {
    const worker = await Client.connect(node.mqttPort, clientId, DEPOT_USER)
    await worker.subscribe(PACKERS.filter, 1)
    if (clientId === 'first') {
      worker.send({ cmd: 'puback', messageId: (await worker.next('publish')).messageId!, reasonCode: 0x80 })
      await until('the dead letter', async () => (await deadLettersOf(node)).length === 1)
    }
    await worker.next('publish')
    worker.drop()
  }
}

export async function deadLettersOf(node: NodeProcess): Promise<unknown[]> {
  return (await node.call<{ deadLetters: unknown[] }>('GET', `${PACKERS.route}/dead-letters?payload=true`)).deadLetters
}
