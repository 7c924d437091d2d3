/** Bridges from in-process brokers to Mosquitto and to other FlockMQ brokers. */
import { writeFileSync } from 'node:fs'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import { connect, connectAsync, type IPublishPacket } from 'mqtt'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { type Broker, type BrokerConfig, type ReceivedMessage, startBroker } from '../../../../src/index.ts'
import { hasMosquittoBroker, Program } from '../../../clients/libraries/programs.ts'
import { freePorts } from '../../../support/free-ports.ts'
import { until } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'

const RETRY = { delayMsMin: 20, delayMsMax: 100 }

/** Starts a broker with one bridge per entry. Each has the state topic `state/NAME`. */
async function bridged(bridges: Record<string, object>, config: BrokerConfig = {}): Promise<Broker> {
  const entries = Object.entries(bridges).map(([name, options]) => [
    name,
    { type: 'mqtt', retry: RETRY, stateTopic: `state/${name}`, ...options },
  ])
  return await startBroker({ log: { level: 'error' }, ...config, connectors: Object.fromEntries(entries) })
}

async function collect(broker: Broker, filter: string): Promise<ReceivedMessage[]> {
  const messages: ReceivedMessage[] = []
  await broker.subscribe(filter, (message) => messages.push(message))
  return messages
}

async function untilState(broker: Broker, name: string, state: '0' | '1'): Promise<void> {
  const states = await collect(broker, `state/${name}`)
  await until(() => expect(payloads(states).at(-1)).toBe(state))
}

/** Connects an MQTT 5 client that records the messages of a filter with their original retain flag. */
async function observer(url: string, filter: string) {
  const client = await connectAsync(url, { protocolVersion: 5, reconnectPeriod: 0 })
  onTestFinished(() => client.endAsync(true))
  const messages: IPublishPacket[] = []
  client.on('message', (_topic, _payload, packet) => messages.push(packet))
  await client.subscribeAsync(filter, { qos: 1, rap: true })
  return { client, messages }
}

const payloads = (messages: { payload: Buffer | string }[]) => messages.map(({ payload }) => payload.toString())
const untilCount = (messages: unknown[], count: number) =>
  until(() => expect(messages.length).toBeGreaterThanOrEqual(count))
const numbers = (count: number) => Array.from({ length: count }, (_, i) => String(i))

describe.skipIf(!hasMosquittoBroker)('Mosquitto', () => {
  let authority: Authority
  let mosquitto: Program
  let broker: Broker
  let url: string
  let bridges: Record<string, object>
  const both = (name: string) => {
    const rules = [{ filter: '#', localPrefix: `${name}/`, remotePrefix: `remote/${name}/` }]
    return { out: rules, in: rules }
  }
  const startMosquitto = async () => {
    mosquitto = new Program('mosquitto', ['-c', join(authority.directory, 'mosquitto.conf')])
    await mosquitto.line(/mosquitto version .* running/)
  }
  const stopMosquitto = async () => {
    mosquitto.child.kill()
    await mosquitto.end()
  }

  beforeAll(async () => {
    authority = new Authority()
    const [tcp, tls] = await freePorts(2)
    const server = authority.issue('server', '/CN=localhost')
    const lines = [
      ...[
        `user ${userInfo().username}`,
        'allow_anonymous true',
        'set_tcp_nodelay true',
        'max_inflight_messages 2',
        'message_size_limit 1000',
      ],
      ...[`listener ${tcp} 127.0.0.1`, `listener ${tls} 127.0.0.1`, 'require_certificate true'],
      ...[`cafile ${authority.ca.cert}`, `certfile ${server.cert}`, `keyfile ${server.key}`],
      ...['persistence true', `persistence_location ${authority.directory}/`],
    ]
    writeFileSync(join(authority.directory, 'mosquitto.conf'), `${lines.join('\n')}\n`)
    await startMosquitto()
    url = `mqtt://127.0.0.1:${tcp}`
    const certificates = { ca: authority.ca.cert, ...authority.issue('client', '/CN=bridge'), serverName: 'hooks.test' }
    bridges = {
      v5: { url, ...both('v5') },
      v3: { url, protocol: '3.1.1', ...both('v3') },
      partitions: { url, partitions: 3, ...both('partitions') },
      tls: { url: `mqtts://127.0.0.1:${tls}`, tls: certificates, ...both('tls') },
    }
    broker = await bridged(bridges)
    for (const name of Object.keys(bridges)) await untilState(broker, name, '1')
  })

  afterAll(async () => {
    await broker?.stop()
    await stopMosquitto()
    authority.remove()
  })

  test.each(['v5', 'v3', 'partitions', 'tls'])(
    '%s: each message arrives once on both sides, with its retain flag',
    async (name) => {
      const local = await collect(broker, `${name}/#`)
      const remote = await observer(url, `remote/${name}/#`)
      // The burst is far above Mosquitto's Receive Maximum of 2, and its topics hash to every partition.
      await Promise.all(numbers(50).map((n) => broker.publish(`${name}/${n}`, n, { qos: 1, retain: n === '0' })))
      await untilCount(remote.messages, 50)
      // An echo would be ahead of this message in the bridge's session.
      await remote.client.publishAsync(`remote/${name}/down`, 'down', { qos: 1, retain: true })
      await until(() => expect(payloads(local)).toContain('down'))
      await broker.publish(`${name}/down`, 'end', { qos: 1 })
      await until(() => expect([payloads(local).at(-1), payloads(remote.messages).at(-1)]).toEqual(['end', 'end']))
      for (const messages of [local, remote.messages]) {
        expect(payloads(messages).sort()).toEqual([...numbers(50), 'down', 'end'].sort())
        expect(payloads([...messages].filter(({ retain }) => retain))).toEqual(['0', 'down'])
      }
      expect(mosquitto.lines.filter((line) => /Client flockmq.* (disconnect|closed)/.test(line))).toEqual([])
    },
  )

  test('an oversized message is a dead letter, and does not block the next', async () => {
    const letters = await collect(broker, '$dead-letter/v5')
    const remote = await observer(url, 'remote/v5/size')
    await broker.publish('v5/size', Buffer.alloc(2_000), { qos: 1 })
    await broker.publish('v5/size', 'small', { qos: 1 })
    await untilCount(letters, 1)
    await until(() => expect(payloads(remote.messages)).toEqual(['small']))
    expect(letters[0]!.userProperties?.['dead-letter-reason']).toContain('packet too large')
  })

  test('outbound messages wait while Mosquitto is down, and retained messages are not fetched again', async () => {
    const options = {
      protocolVersion: 5,
      reconnectPeriod: 0,
      clientId: 'reader',
      clean: false,
      properties: { sessionExpiryInterval: 60 },
    } as const
    const first = await connectAsync(url, options)
    await first.subscribeAsync('remote/v5/outage', { qos: 1 })
    await first.endAsync()
    await stopMosquitto()
    await untilState(broker, 'v5', '0')
    const local = await collect(broker, 'v5/down')
    local.length = 0
    await Promise.all(numbers(100).map((n) => broker.publish('v5/outage', n, { qos: 1 })))
    await startMosquitto()
    const reader = connect(url, options)
    onTestFinished(() => reader.endAsync(true))
    const messages: IPublishPacket[] = []
    reader.on('message', (_topic, _payload, packet) => messages.push(packet))
    await until(() => expect(payloads(messages)).toEqual(numbers(100)))
    await reader.publishAsync('remote/v5/down', 'live', { qos: 1 })
    await until(() => expect(payloads(local)).toEqual(['live']))
  })

  test('inbound messages wait at Mosquitto while FlockMQ is down, and the will reports the state', async () => {
    const remote = await observer(url, 'state/away')
    const away = { url, clientId: 'away', in: [{ filter: 'away/+', localPrefix: 'here/' }] }
    const first = await bridged({ away })
    await untilState(first, 'away', '1')
    await first.stop()
    await until(() => expect(payloads(remote.messages)).toEqual(['1', '0']))
    for (const n of numbers(10)) await remote.client.publishAsync(`away/${n}`, n, { qos: 1, retain: true })
    const second = await bridged({ away })
    onTestFinished(() => second.stop())
    await untilState(second, 'away', '1')
    // The subscription is not new, so these come from the session and not from Mosquitto's retained store.
    const local = await collect(second, 'here/#')
    await until(() => expect([...new Set(payloads(local))].sort()).toEqual(numbers(10)))
  })
})

test('a ring of three FlockMQ brokers, over TCP and WebSocket, keeps the properties and does not loop', async () => {
  const [port] = await freePorts(1)
  const rules = [{ filter: 'ring/#' }]
  const start = async (next: string, config?: BrokerConfig) => {
    const broker = await bridged({ next: { url: next, out: rules, stateTopic: null } }, config)
    onTestFinished(() => broker.stop())
    return broker
  }
  const c = await start(`mqtt://127.0.0.1:${port}`, { mqtt: { listeners: { tcp: { enabled: false }, ws: {} } } })
  const b = await start(c.url)
  const a = await start(b.url, { mqtt: { listeners: { tcp: { port: port! } } } })
  const [atA, atB, atC] = [await collect(a, 'ring/#'), await collect(b, 'ring/#'), await collect(c, 'ring/#')]
  const properties = {
    contentType: 'text/plain',
    responseTopic: 'reply',
    correlationData: Buffer.from([0, 255]),
    userProperties: { key: ['1', '2'] },
  }
  await a.publish('ring/x', 'first', { qos: 1, ...properties })
  await untilCount(atA, 2)
  // A second round of the first message would be ahead of this one.
  await a.publish('ring/x', 'second', { qos: 1 })
  await untilCount(atA, 4)
  expect([atA, atB, atC].map(payloads)).toEqual([
    ['first', 'first', 'second', 'second'],
    ['first', 'second'],
    ['first', 'second'],
  ])
  expect(atC[0]).toMatchObject(properties)
})
