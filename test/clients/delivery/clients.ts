/** Short forms for the scripts of this folder. `RawClient` sends several packets in one write, and validates all that arrive. */
import { onTestFinished } from 'vitest'
import type { Fleet } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { RawClient } from '../conformance/client.ts'
import * as wire from '../conformance/wire.ts'

/** The fields of a CONNECT that opens or resumes a persistent session. */
export const PERSISTENT = { clean: false, properties: { sessionExpiry: 3_600 } } as const

export const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

/** Starts the nodes, and waits until the cluster has settled. */
export async function startCluster(fleet: Fleet, count: number): Promise<void> {
  await fleet.star(count)
  await fleet.waitUntilFormed()
  await fleet.ready()
  await fleet.replicated(count)
  await fleet.gatesOpen()
}

/** Connects a client, which is dropped at the end of the test. */
export async function connect(
  node: NodeProcess,
  clientId: string,
  fields: wire.ConnectFields = {},
): Promise<RawClient> {
  const client = await RawClient.open(node.mqttPort, fields.version ?? 5)
  onTestFinished(() => client.drop())
  client.send(wire.connect({ clientId, ...fields }))
  client.connack = await client.expect('connack', { reasonCode: 0 })
  return client
}

/** Connects a client, and subscribes it at QoS 1. */
export async function subscriber(
  node: NodeProcess,
  clientId: string,
  filter: string,
  fields: wire.ConnectFields = {},
): Promise<RawClient> {
  const client = await connect(node, clientId, fields)
  client.sendSubscribe([[filter, 1]])
  await client.expect('suback', { reasonCodes: [1] })
  return client
}

/** Reads packets up to the first that `isLast` accepts, and acknowledges the messages. Appends them to `messages`. */
export async function readUntil(
  client: RawClient,
  isLast: (packet: wire.Received, messages: readonly wire.Received[]) => boolean,
  messages: wire.Received[] = [],
): Promise<wire.Received[]> {
  for (;;) {
    const packet = await client.next()
    if (packet.type === 'publish') {
      messages.push(packet)
      await client.acknowledge(packet)
    }
    if (isLast(packet, messages)) return messages
  }
}

export const payloadsOf = (messages: readonly wire.Received[]): string[] => messages.map(({ payload }) => payload!)

/** Returns the payloads up to and including `last`. */
export async function readThrough(client: RawClient, last: string): Promise<string[]> {
  return payloadsOf(await readUntil(client, ({ payload }) => payload === last))
}

/** Returns the next `count` payloads. */
export async function readCount(client: RawClient, count: number): Promise<string[]> {
  return payloadsOf(await readUntil(client, (_, { length }) => length === count))
}

/** Publishes at QoS 1, with 100 messages in flight. */
export async function publishAll(client: RawClient, messages: readonly wire.PublishFields[]): Promise<void> {
  for (let first = 0; first < messages.length; first += 100) {
    const some = messages.slice(first, first + 100)
    client.send(...some.map((fields, i) => wire.publish({ ...fields, qos: 1, packetId: i + 1 })))
    for (const _ of some) {
      const { reasonCode } = await client.expect('puback')
      if (reasonCode! >= 0x80) throw new Error(`A publish was refused with 0x${reasonCode!.toString(16)}`)
    }
  }
}

/** Changes a setting of the default tenant until the end of the test. */
export async function setForTest(node: NodeProcess, name: string, value: string | number): Promise<void> {
  await node.call('PUT', '/tenants/default/settings', { settings: { [name]: value } })
  onTestFinished(async () => void (await node.call('DELETE', `/tenants/default/settings/${name}`)))
}
