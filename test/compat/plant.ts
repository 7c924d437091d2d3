/** The tenant `plant` in the fixtures of the releases that store rules and subscription settings. */

import type { NodeProcess } from '../support/node-process.ts'
import { type Command, PASSWORD } from './administration.ts'
import { Client } from './client.ts'

export const PLANT_SETTINGS = {
  orderedGroups: ['line'],
  overlappingSubscriptions: 'copy-each',
  presenceClientIds: ['meter-*'],
}
/** The backlog of the session `billing`, and of the group `line`. It is longer than the first window of either. */
export const ORDERS = Array.from({ length: 300 }, (_, i) => `order-${i + 1}`)
export const LINE_MEMBERS = ['line-1', 'line-2']
const RULES = { rules: [{ name: 'sender', filter: 'signed', set: { topic: 'signed/{user}' } }] }

export const plantUser = (name: string) => ({ username: `plant/${name}`, password: Buffer.from(PASSWORD) })

export async function writePlant(node: NodeProcess, flockmq: Command): Promise<void> {
  await node.call('PUT', '/tenants/plant/settings', { settings: PLANT_SETTINGS })
  await flockmq(['rules', 'apply', '--tenant', 'plant'], { input: JSON.stringify(RULES) })
  await flockmq(['users', 'add', 'plant/billing', '--client-id', 'billing', '--stdin'], { input: PASSWORD })
  await flockmq(['users', 'add', 'plant/worker', '--stdin'], { input: PASSWORD })

  const subscribeOffline = async (clientId: string, user: string, filters: string[]) => {
    const client = await Client.connect(node.mqttPort, clientId, plantUser(user))
    for (const [i, filter] of filters.entries()) await client.subscribe(filter, 1, { subscriptionIdentifier: i + 1 })
    await client.disconnect()
  }
  await subscribeOffline('billing', 'billing', ['orders'])
  for (const clientId of LINE_MEMBERS) await subscribeOffline(clientId, 'worker', ['$share/line/orders'])
  await subscribeOffline('overlapping', 'worker', ['copies/+', 'copies/#'])
  await subscribeOffline('signed-watcher', 'worker', ['signed/+'])

  const publisher = await Client.connect(node.mqttPort, 'publisher', { ...plantUser('worker'), clean: true })
  for (const order of ORDERS) await publisher.publish('orders', order)
  await publisher.publish('copies/a', 'copied')
  await publisher.disconnect()
}

/** Connects two clients that stay until the node is killed: one has a will, and one unacknowledged messages of a group. */
export async function connectPlant(node: NodeProcess): Promise<void> {
  const will = { topic: 'signed', payload: Buffer.from('will'), qos: 1 } as const
  await Client.connect(node.mqttPort, 'signer', { ...plantUser('worker'), will })
  await (await Client.connect(node.mqttPort, LINE_MEMBERS[0]!, plantUser('worker'))).next('publish')
}
