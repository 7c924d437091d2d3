import { expect, onTestFinished, test } from 'vitest'
import { startBroker } from '../../../support/broker.ts'
import { FakeKafka, type FakeRecord } from '../../../support/kafka/fake.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { ANY_FILTER, anyPublishes, publishAll, storedDeadLetters } from '../any-publish.ts'

const TOKEN = 'owner-9b1deb4d3b7d'
const MESSAGE_BYTES_MAX = 400_000

test.each([
  { seed: 1, compression: 'none', rule: { topic: 'all' } },
  { seed: 2, compression: 'lz4', rule: { topic: 'compacted', key: '{topic[3]}', format: 'json' } },
  { seed: 3, compression: 'snappy', rule: { topic: 'by-{topic[2]}', key: '{clientId}' } },
])('every publish is delivered once, a dead letter or a counted drop: $rule', async ({ seed, compression, rule }) => {
  const publishes = anyPublishes(seed, 200)
  const kafka = await FakeKafka.start(2, { all: [0, 1, 0], compacted: [1, 0] })
  for (const { index, topic } of publishes) if (index % 4 > 0) kafka.leaders.set(`by-${topic.split('/')[2]}`, [0, 1])
  let batches = 0
  kafka.refuse = ({ topic, bytes, records }) => {
    if (++batches % 25 === 0) return 'NOT_LEADER_OR_FOLLOWER'
    if (bytes > MESSAGE_BYTES_MAX) return 'MESSAGE_TOO_LARGE'
    return topic === 'compacted' && records.some(({ key }) => key === null) ? 'INVALID_RECORD' : null
  }
  const broker = await startBroker({ set: [`api.token=${TOKEN}`] })
  onTestFinished(() => broker.stop())
  const call = (route: string, body?: object): Promise<Response> =>
    fetch(broker.api + route, {
      headers: { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' },
      ...(body && { method: 'POST', body: JSON.stringify(body) }),
    })
  const out = [{ filter: ANY_FILTER, headers: ['index: {topic[1]}', 'topic: {topic}', 'client: {clientId}'], ...rule }]
  // The last messages may be bad, and no later one would end their pause.
  const definition = {
    type: 'kafka',
    deadLetterPause: false,
    brokers: [kafka.address],
    createTopics: false,
    compression,
    out,
  }
  const create = () => call('/api/v1/tenants/default/connectors', { name: 'lake', definition })
  expect((await repeatIfAllowed(create)).status).toBe(200)
  let deadLetters: number[] = []

  const accepted = await publishAll({ ...broker, token: TOKEN }, publishes)
  expect(accepted.length).toBeGreaterThan(150)
  await until(async () => {
    const lines = (await (await call('/metrics')).text()).matchAll(/^flockmq_messages_dropped_total\{.*\} (\d+)$/gm)
    deadLetters = await storedDeadLetters(call, 'lake')
    const dropped = [...lines].reduce((sum, [, count]) => sum + Number(count), 0)
    expect(kafka.stored.length + deadLetters.length + dropped).toBe(accepted.length)
  })

  const indexOf = ({ headers }: FakeRecord): number => Number(headers.find(([name]) => `${name}` === 'index')![1])
  for (const record of kafka.stored) {
    const envelope = 'format' in rule && JSON.parse(record.value.toString())
    const payload = envelope ? Buffer.from(envelope.payload, envelope.encoding) : record.value
    expect(payload.equals(publishes[indexOf(record)]!.payload)).toBe(true)
  }
  const ended = [...kafka.stored.map(indexOf), ...deadLetters]
  const acceptedIndexes = new Set(accepted.map(({ index }) => index))
  expect(new Set(ended.filter((index) => acceptedIndexes.has(index))).size).toBe(ended.length)
  expect(Math.min(kafka.stored.length, deadLetters.length)).toBeGreaterThan(0)
  await until(async () => {
    const shown = await (await call('/api/v1/tenants/default/connectors/lake')).json()
    expect(shown).toMatchObject({ state: 'connected', backlog: { messages: 0 }, retries: 0 })
  })
})
