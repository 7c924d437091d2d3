import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { TopicLevels } from '../../../../src/features/topics/tree.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'

let broker: TestBroker
beforeAll(async () => {
  broker = await startBroker()
})
afterAll(() => broker.stop())

const get = (path: string) => fetch(`${broker.api}/api/v1/tenants/default${path}`)
const levels = async (query: string) => (await (await get(`/topics?${query}`)).json()) as TopicLevels

test('every routing path counts a message once, and live and retained topics are paged together', async () => {
  const url = `mqtt://127.0.0.1:${broker.port}`
  const client = await connectAsync(url, { protocolVersion: 5 })
  await client.publishAsync('t/b-retained', 'old', { qos: 1, retain: true })
  await client.subscribeAsync('t/c-individual', { qos: 0, properties: { subscriptionIdentifier: 1 } })
  await client.subscribeAsync('$share/g/t/e-shared')
  await levels('')
  for (const topic of ['t/a-batched', 't/c-individual', 't/e-shared']) await client.publishAsync(topic, topic)
  await client.publishAsync('t/d-local', 'acknowledged', { qos: 1 })
  await client.endAsync()
  await until(async () => expect((await levels('')).levels[0]?.live?.messages).toBe(4))

  const first = await levels('prefix=t/&limit=2&payload=true')
  expect(first).toMatchObject({
    levels: [
      { topic: 't/a-batched', retained: false, live: { messages: 1 }, latest: { payload: 't/a-batched' } },
      { topic: 't/b-retained', retained: true, live: null, latest: { payload: 'old' } },
    ],
    next: 'c-individual',
  })
  const rest = await levels(`prefix=t/&from=${first.next}`)
  expect(rest.levels.map(({ name, latest }) => [name, latest?.payload])).toEqual([
    ['c-individual', undefined],
    ['d-local', undefined],
    ['e-shared', undefined],
  ])
})

test.each([
  ['/topics?prefix=a/%23', '"prefix" must be free of wildcards'],
  ['/topics?from=a/b', '"from" must be the name of one topic level'],
  ['/messages/sample?filter=a%23', 'not a valid, non-shared topic filter'],
])('%s is rejected', async (path, reason) => {
  const response = await get(path)
  expect([response.status, await response.json()]).toMatchObject([400, { detail: expect.stringContaining(reason) }])
})
