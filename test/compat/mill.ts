/** The tenant `mill` in the fixtures of the releases that store the owners of sessions and the limits of users. */

import type { NodeProcess } from '../support/node-process.ts'
import { type Command, PASSWORD } from './administration.ts'
import { Client } from './client.ts'

export const MILL_SETTINGS = { ackTimeoutSeconds: 3600, groupOrderKeys: ['meters:level2'], groupPartitionsMax: 4 }
export const OWNER_LIMITS = { queueMessagesMax: 50, networks: ['127.0.0.0/8'] }
const RULES = { rules: [{ name: 'changes', filter: 'door', changed: 'payload.open', publish: { topic: 'changes' } }] }

export const millUser = (name: string) => ({ username: `mill/${name}`, password: Buffer.from(PASSWORD) })
export const door = (open: boolean): string => JSON.stringify({ open })

/** Leaves a session of the user `owner`, whose queue has the one output of a rule that remembers its last value. */
export async function writeMill(node: NodeProcess, flockmq: Command): Promise<void> {
  await node.call('PUT', '/tenants/mill/settings', { settings: MILL_SETTINGS })
  await flockmq(['rules', 'apply', '--tenant', 'mill'], { input: JSON.stringify(RULES) })
  const limits = Object.entries(OWNER_LIMITS).map((entry) => entry.join('='))
  await flockmq(['users', 'add', 'mill/owner', '--limits', limits.join(), '--stdin'], { input: PASSWORD })

  const owner = await Client.connect(node.mqttPort, 'owned', millUser('owner'))
  await owner.subscribe('changes', 1)
  await owner.disconnect()
  const publisher = await Client.connect(node.mqttPort, 'publisher', { ...millUser('owner'), clean: true })
  for (const open of [true, true]) await publisher.publish('door', door(open))
  await publisher.disconnect()
}
