import { expect, test } from 'vitest'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import { decodeRecord, encodeRecord } from '../../../../src/connectors/manager/records.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import type { Broker } from '../../../../src/index.ts'
import { freePorts } from '../../../support/free-ports.ts'
import { until } from '../../../support/wait.ts'
import { brokerWith, collect } from './support.ts'

const TOPICS = Array.from({ length: 700 }, (_, i) => `a/${i}`)

test('each connect resends the retained messages of the rule, and never an older value after a newer one', async () => {
  const [port] = await freePorts(1)
  const startRemote = () => brokerWith({}, { mqtt: { listeners: { tcp: { host: '127.0.0.1', port: port! } } } })
  const out = [{ filter: 'a/plain' }, { filter: 'a/#', remotePrefix: 'r/', resendRetained: true }]
  const local = await brokerWith({
    up: { url: `mqtt://127.0.0.1:${port}`, partitions: 2, inFlightMax: 64, out, in: [{ filter: 'a/down' }] },
  })
  const publish = (broker: Broker, topics: string[], value: string) =>
    Promise.all(topics.map((topic) => broker.publish(topic, value, { qos: 1, retain: true })))

  const first = await startRemote()
  await publish(first, ['a/down'], 'remote')
  const [atFirst, down] = [await collect(first, '#'), await collect(local, 'a/down')]
  await publish(local, [...TOPICS, 'a/plain'], '1')
  // If the bridge subscribes while `a/down` is being published, it can get the message both retained and live.
  const topicCount = (messages: typeof down) => new Set(messages.map(({ topic }) => topic)).size
  await until(() => expect([atFirst, down].map(topicCount)).toEqual([702, 1]))
  await first.stop()

  // The second broker starts empty. Some topics have a backlog, and others change during the resend.
  for (const value of ['2', '3']) await publish(local, TOPICS.slice(0, 50), value)
  const second = await startRemote()
  const seen = await collect(second, 'r/#')
  const changing = TOPICS.filter((_, i) => i % 7 === 0)
  for (const value of ['4', '5', '6']) await publish(local, changing, value)
  const expected = new Map(TOPICS.map((topic, i) => [`r/${topic}`, i % 7 === 0 ? '6' : i < 50 ? '3' : '1']))
  const latest = (messages: typeof seen) => new Map(messages.map(({ topic, payload }) => [topic, String(payload)]))
  await until(() => expect(latest(seen)).toEqual(expected))
  for (const topic of expected.keys()) {
    const values = seen.filter((message) => message.topic === topic).map(({ payload }) => String(payload))
    expect(values).toEqual([...values].sort())
  }
  const retained = await collect(second, 'r/#')
  await until(() => expect(latest(retained)).toEqual(expected))
})

test('a stored bridge mentions resendRetained only if it is set, so that earlier releases can read the others', () => {
  for (const resendRetained of [false, true]) {
    const definition = parseDefinition({
      type: 'mqtt',
      url: 'mqtt://127.0.0.1',
      out: [{ filter: '#', resendRetained }],
    })
    const record = {
      id: 'i',
      name: 'b',
      version: 1,
      paused: false,
      tenant: definition.tenant as TenantId,
      state: 'applied' as const,
      declaredBy: [],
      definition,
    }
    const stored = encodeRecord(record)
    expect([Buffer.from(stored).includes('resendRetained'), decodeRecord(stored)]).toEqual([resendRetained, record])
  }
})
