import { expect, test } from 'vitest'
import { type Client, Harness } from './harness.ts'

/** Two devices that have each published once and then paused, and a persistent subscriber. */
async function pausedDevices() {
  const harness = await new Harness().start()
  await harness.subscriber('t', 1, { clientId: 's', cleanStart: false, properties: { sessionExpiryInterval: 60 } })
  const [a, b] = [await harness.connect(), await harness.connect()]
  const mayLinger = async (client: Client) => {
    client.publish('t', 'x', { qos: 1 })
    await harness.settle()
    return harness.inbox.inserted.at(-1)!.mayLinger
  }
  expect([await mayLinger(a), await mayLinger(b)]).toEqual([false, false])
  await harness.run(100)
  return { harness, a, b, mayLinger }
}

test('a publish may linger if its client has paused, and another publish is pending', async () => {
  const { harness, a, b, mayLinger } = await pausedDevices()
  harness.inbox.inserts.shut()
  expect([await mayLinger(a), await mayLinger(b), await mayLinger(b)]).toEqual([false, true, false])
})

test('a client that publishes after each acknowledgement never lingers', async () => {
  const { harness, a, b, mayLinger } = await pausedDevices()
  await mayLinger(b)
  harness.inbox.inserts.shut()
  expect([await mayLinger(a), await mayLinger(b)]).toEqual([false, false])
})

test('nor does a program that uses its connections one at a time', async () => {
  const { a, b, mayLinger } = await pausedDevices()
  expect([await mayLinger(a), await mayLinger(b)]).toEqual([false, false])
})
