import { join } from 'node:path'
import * as wire from '../../../clients/conformance/wire.ts'
import { startMosquitto } from '../../../support/mosquitto.ts'
import { rawConnect } from '../../../support/raw-connect.ts'

/** Makes mosquitto write a persistence file with every kind of state that it stores. Returns the file's path. */
export async function writeSampleDb(directory: string): Promise<string> {
  const { port, stop } = await startMosquitto(directory, ['persistence true', `persistence_location ${directory}/`])
  try {
    const meter = await rawConnect(port, { version: 4, clientId: 'meter', username: 'alice', clean: false })
    await meter.subscribe('jobs/#', 2)
    const app = await rawConnect(port, { clientId: 'äpp', clean: false, properties: { sessionExpiry: 3600 } })
    await app.subscribe('jobs/+', 0x0d, { subscriptionId: 7 })
    await app.subscribe('/x', 0)
    await app.disconnect()

    const sender = await rawConnect(port, { version: 4, clientId: 'sender', clean: false })
    await sender.publish('jobs/released', '1', { qos: 2 })
    meter.send(wire.ack('pubrec', (await meter.expect('publish')).packetId!))
    await meter.expect('pubrel')
    await sender.publish('jobs/sent', '2', { qos: 2 })
    await meter.expect('publish')
    await meter.disconnect()

    const publisher = await rawConnect(port, { clientId: 'publisher' })
    const properties = { messageExpiry: 600, contentType: 'text/plain', user: [['k', 'v']] } as const
    await publisher.publish('jobs/queued', '3', { qos: 1, retain: true, properties })
    await publisher.publish('state', 'old', { qos: 1, retain: true })
    await publisher.publish('binary', '', { payload: Buffer.of(0, 255), retain: true })
    await publisher.disconnect()
    for (const [packetId, topic] of [
      [70, 'jobs/unreleased'],
      [71, 'state'],
    ] as const) {
      sender.sendPublish({ topic, payload: 'new', qos: 2, packetId, retain: topic === 'state' })
      await sender.expect('pubrec')
    }
    await sender.disconnect()
  } finally {
    await stop()
  }
  return join(directory, 'mosquitto.db')
}
