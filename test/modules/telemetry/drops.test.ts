/** A message dropped from a full queue is counted once, with either drop policy. */
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { startBroker, type TestBroker } from '../../support/broker.ts'

let broker: TestBroker

beforeAll(async () => {
  const newest = ['tenants.newest.queueMessagesMax=5', 'tenants.newest.queueDropPolicy=newest']
  broker = await startBroker({ set: ['tenants.oldest.queueMessagesMax=5', ...newest] })
})
afterAll(() => broker?.stop())

test.each(['oldest', 'newest'])('a queue that drops its %s messages counts each once', async (tenant) => {
  const url = `mqtt://127.0.0.1:${broker.port}`
  const username = `${tenant}/x`
  const absent = await connectAsync(url, { username, clientId: `absent-${tenant}`, clean: false })
  await absent.subscribeAsync('t', { qos: 1 })
  await absent.endAsync()
  const publisher = await connectAsync(url, { username })
  for (let i = 0; i < 8; i++) await publisher.publishAsync('t', `${i}`, { qos: 1 })
  await publisher.endAsync()
  const page = await (await fetch(`${broker.api}/metrics`)).text()
  const [, count] =
    new RegExp(`messages_dropped_total\\{tenant="${tenant}",reason="queue-full"\\} (\\d+)`).exec(page) ?? []
  expect(count).toBe('3')
})
