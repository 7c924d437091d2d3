import { expect, test } from 'vitest'
import type { PublishedMessage } from '../../../../src/plugin/index.ts'
import { Harness } from './harness.ts'

test('a plugin changes the user properties of what clients publish, whatever its QoS', async () => {
  const asked: PublishedMessage[] = []
  const userProperties = {
    name: 'stamp',
    userProperties(message: PublishedMessage) {
      asked.push(message)
      return message.topic === 'plain' ? null : [...message.userProperties, ['from', message.clientId] as const]
    },
  }
  const harness = await new Harness({ userProperties }).start()
  const subscriber = await harness.subscriber('#', 2, { clientId: 's' })
  const publisher = await harness.connect({ clientId: 'p' })
  const old = await harness.connect({ clientId: 'o', version: 4 })
  const properties = { userProperties: [['a', 'b']] as [string, string][], contentType: 'text' }
  const arrives = async () => (await subscriber.expect('publish')).properties
  for (const qos of [0, 1, 2] as const) {
    publisher.publish('t', 'x', { qos, properties })
    expect(await arrives()).toEqual({
      contentType: 'text',
      userProperties: [...properties.userProperties, ['from', 'p']],
    })
  }
  publisher.publish('plain', 'x', { properties })
  expect(await arrives()).toEqual(properties)
  old.publish('t', 'x')
  expect(await arrives()).toEqual({ userProperties: [['from', 'o']] })
  expect(asked[0]).toMatchObject({ tenant: 'default', clientId: 'p', topic: 't', userProperties: [['a', 'b']] })
})
