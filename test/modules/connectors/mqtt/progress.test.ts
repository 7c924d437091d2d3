/** No single message blocks a bridge, and a bad link turns no healthy message into a dead letter. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { connectAsync } from 'mqtt'
import { describe, expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Broker } from '../../../../src/index.ts'
import { hasMosquittoBroker } from '../../../clients/libraries/programs.ts'
import { until } from '../../../support/wait.ts'
import { ANY_FILTER, anyPublishes, indexOfTopic, publishAll, storedDeadLetters } from '../any-publish.ts'
import { brokerWith, collect, mosquittoWith } from './support.ts'

/** Records the topics and payloads that arrive at a broker. */
async function observe(url: string): Promise<{ topic: string; payload: Buffer }[]> {
  const client = await connectAsync(url, { reconnectPeriod: 0 })
  onTestFinished(() => client.endAsync(true))
  const messages: { topic: string; payload: Buffer }[] = []
  client.on('message', (topic, payload) => messages.push({ topic, payload }))
  await client.subscribeAsync('#', { qos: 1 })
  return messages
}

/** Forwards TCP connections to `url`. `fault` is called for each connection, and its result for each chunk from the client. */
async function proxy(url: string, fault: (client: Socket) => (chunk: Buffer) => 'pass' | 'close' | 'swallow') {
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ host: '127.0.0.1', port: Number(new URL(url).port), noDelay: true })
    const judge = fault(client)
    upstream.on('error', () => {}).on('close', () => client.destroy())
    upstream.pipe(client)
    client.on('error', () => {}).on('close', () => upstream.destroy())
    client.on('data', (chunk: Buffer) => {
      const verdict = judge(chunk)
      if (verdict === 'pass') upstream.write(chunk)
      else if (verdict === 'close') client.destroy()
    })
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  return `mqtt://127.0.0.1:${(server.address() as AddressInfo).port}`
}

const isPublish = (chunk: Buffer) => chunk[0]! >> 4 === 3
const distinct = (messages: { payload: Buffer | string }[]) => [...new Set(messages.map(({ payload }) => `${payload}`))]

async function publish(broker: Broker, messages: [topic: string, payload: string][]): Promise<void> {
  for (const [topic, payload] of messages) await broker.publish(topic, payload, { qos: 1 })
}

describe.skipIf(!hasMosquittoBroker).each([5, '3.1.1'] as const)('to Mosquitto with MQTT %s', (protocol) => {
  const bridgeTo = async (url: string, options: object = {}) => {
    const broker = await brokerWith({ up: { url, protocol, out: [{ filter: '#' }], ...options } })
    return { broker, letters: await collect(broker, '$dead-letter/up') }
  }

  test('a topic that ends in a carriage return becomes a dead letter, with default settings', async () => {
    const url = await mosquittoWith()
    const remote = await observe(url)
    const { broker, letters } = await bridgeTo(url, { retry: {} })
    await publish(broker, [
      ['t', 'before'],
      ['t\r', 'bad'],
      ['t', 'after'],
    ])
    await until(() => expect([distinct(remote), distinct(letters)]).toEqual([['before', 'after'], ['bad']]))
    expect(remote).toHaveLength(2)
    expect(letters[0]!.userProperties?.['dead-letter-reason']).toContain('control characters in its topic')
  })

  test('every publish is delivered, or is refused by Mosquitto and ends as a dead letter or a counted drop', async () => {
    const url = await mosquittoWith(['max_packet_size 400000', 'max_queued_messages 0'])
    const remote = await observe(url)
    const broker = await brokerWith({ up: { url, protocol, out: [{ filter: ANY_FILTER }] } }, { api: { port: 0 } })
    let letters: number[] = []
    const api = broker.addresses.api!
    const publishes = anyPublishes(protocol === 5 ? 1 : 2, 150)
    const accepted = await publishAll({ port: Number(new URL(broker.url).port), api }, publishes)
    expect(accepted.length).toBeGreaterThan(110)
    await publish(broker, [['any/end', 'end']])
    const delivered = () => new Map(remote.map(({ topic, payload }) => [indexOfTopic(topic), payload]))
    await until(async () => {
      const metrics = await (await fetch(`${api}/metrics`)).text()
      const drops = [...metrics.matchAll(/^flockmq_messages_dropped_total\{.*\} (\d+)$/gm)]
      letters = await storedDeadLetters((path) => fetch(api + path), 'up')
      const dropped = drops.reduce((sum, [, count]) => sum + Number(count), 0)
      expect(delivered().size + letters.length + dropped).toBe(accepted.length + 1)
    })
    const payloads = delivered()
    for (const { index, topic, payload, properties } of accepted) {
      const { contentType, responseTopic, userProperties = [], payloadFormatIndicator } = properties
      const texts = protocol === 5 ? [topic, contentType, responseTopic, ...userProperties.flat()] : [topic]
      const hasExcuse =
        /[\p{Cc}\p{Noncharacter_Code_Point}]/u.test(texts.join('')) ||
        payload.length + Buffer.byteLength(texts.join('')) > 330_000 ||
        userProperties.filter(([name]) => name === 'flockmq-origin').length >= 8 ||
        (protocol === 5 && payloadFormatIndicator === 1)
      if (payloads.has(index) || !hasExcuse) expect(payloads.get(index)?.equals(payload), `publish ${index}`).toBe(true)
    }
    expect(Math.min(payloads.size, letters.length)).toBeGreaterThan(20)
  })
})

describe.skipIf(!hasMosquittoBroker)('through a faulty link', () => {
  const start = async (fault: Parameters<typeof proxy>[1], options: object = {}) => {
    const url = await mosquittoWith()
    const remote = await observe(url)
    const broker = await brokerWith({ up: { url: await proxy(url, fault), out: [{ filter: '#' }], ...options } })
    return { broker, remote, letters: await collect(broker, '$dead-letter/up') }
  }
  const numbered = (count: number) => Array.from({ length: count }, (_, i): [string, string] => [`t/${i % 3}`, `${i}`])

  test.each([
    ['close', 't', {}],
    ['close', 'other', { protocol: '3.1.1', out: [{ filter: '#', qos: 0 }] }],
    ['swallow', 'other', { timeoutMs: 1_500, inFlightMax: 1 }],
  ] as const)(
    'an ordinary message that the link answers with %s gives way to topic "%s"',
    async (how, next, options) => {
      const { broker, remote, letters } = await start(
        () => (chunk) => (chunk.includes('poison') ? how : 'pass'),
        options,
      )
      await publish(broker, [
        ['t', 'poison'],
        ['t', 'poison too'],
        [next, '1'],
        [next, '2'],
      ])
      await until(() => expect(distinct(letters)).toEqual(['poison', 'poison too']))
      await until(() => expect([distinct(remote), `${remote.at(-1)?.payload}`]).toEqual([['1', '2'], '2']))
    },
  )

  test('one omitted PUBACK costs a reconnect, and no message', async () => {
    let isOmitted = false
    const omitFirst = (chunk: Buffer) => {
      if (isOmitted || !isPublish(chunk)) return 'pass'
      isOmitted = true
      return 'swallow'
    }
    const { broker, remote, letters } = await start(() => omitFirst, { timeoutMs: 1_000 })
    await publish(broker, [['t', 'omitted']])
    await until(() => expect(isOmitted).toBe(true))
    await publish(broker, numbered(50))
    await until(() => expect(distinct(remote)).toHaveLength(51))
    expect(letters).toEqual([])
  })

  test('a broker that closes the connection at every message for a while causes no dead letter', async () => {
    let refusals = 30
    const { broker, remote, letters } = await start(
      () => (chunk) => (isPublish(chunk) && refusals-- > 0 ? 'close' : 'pass'),
    )
    await publish(broker, numbered(10))
    await until(() => expect(distinct(remote).length + letters.length).toBe(10))
    expect(letters).toEqual([])
  })

  test('a link that breaks at random causes no dead letter', async () => {
    const random = seededRandom(7)
    let connections = 0
    const { broker, remote, letters } = await start((client) => {
      if (++connections > 60) return () => 'pass'
      setTimeout(() => client.destroy(), random.below(400))
      return () => (random.below(3) === 0 ? 'close' : 'pass')
    })
    let count = 0
    while (connections < 60)
      await publish(broker, [[`t/${count % 3}`, `${count++}`]]).then(
        () => new Promise((resolve) => setTimeout(resolve, 20)),
      )
    await until(() => expect(distinct(remote).length + letters.length).toBe(count))
    expect(letters).toEqual([])
  })

  test('a retained message that Mosquitto refuses does not make resendRetained reconnect endlessly', async () => {
    const out = [{ filter: '#', resendRetained: true }]
    const { broker, remote, letters } = await start(() => () => 'pass', { out })
    // A resend leaves out what was published after its connect, so all three must precede the first refusal.
    await Promise.all(['a', 'b\r', 'c'].map((topic) => broker.publish(topic, topic, { qos: 1, retain: true })))
    // The second copy of the last topic comes from a resend that has passed the refused message.
    await until(() => expect(remote.filter(({ topic }) => topic === 'c').length).toBeGreaterThan(1))
    expect(distinct(letters)).toEqual(['b\r'])
  })
})

describe.skipIf(!hasMosquittoBroker)('from Mosquitto', () => {
  test.each([
    ['3.1.1', 'too large', Buffer.alloc(17 * 1024 * 1024), {}],
    [5, 'Cannot read a message', Buffer.from('bad'), { responseTopic: 'a/#' }],
  ] as const)('with MQTT %s, a message is a dead letter with "%s"', async (protocol, reason, payload, properties) => {
    const url = await mosquittoWith()
    const broker = await brokerWith({ down: { url, protocol, stateTopic: 'state', in: [{ filter: 'in/#' }] } })
    const [local, letters] = [await collect(broker, '#'), await collect(broker, '$dead-letter/down')]
    await until(() => expect(distinct(local)).toEqual(['1']))
    const client = await connectAsync(url, { protocolVersion: 5, reconnectPeriod: 0 })
    onTestFinished(() => client.endAsync(true))
    await client.publishAsync('in/bad', payload, { qos: 1, properties })
    await client.publishAsync('in/good', 'good', { qos: 1 })
    await until(() => expect([distinct(local), letters.length]).toEqual([['1', 'good'], 1]))
    expect(letters[0]!.userProperties).toMatchObject({
      'dead-letter-topic': 'in/bad',
      'dead-letter-reason': expect.stringContaining(reason),
    })
  })
})
