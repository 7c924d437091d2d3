/** Fills everything that API callers and HTTP devices can make a real node hold. src/api/README.md has the list. */
import { randomBytes } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { Fleet, type FleetOptions, using } from '../../support/fleet.ts'
import { liveBytes, MEMORY_PROBE } from '../../support/live-memory.ts'
import { canLimitMemory, MemoryCgroup } from '../../support/memory-cgroup.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import { Caller, field, frame, head, post, TOKENS } from './caller.ts'

const KIB = 1024
const MIB = 1024 * KIB
const HELD = 'flockmq_api_held_bytes'
const PUBLISH = '/flockmq.mqtt.v1.Mqtt/PublishBatch'
const GET_RETAINED = '/flockmq.retain.v1.Retain/Get'
const HEALTH = '/grpc.health.v1.Health/Check'
const BIG = Buffer.alloc(MIB - KIB, 'x')
const FIELDS = Array.from({ length: 900 }, (_, i) => `x-${i}: v${i}\r\n`).join('')
/** Each of these characters takes six in JSON, so the response exceeds what the kernel buffers. */
const ESCAPED = Buffer.alloc(BIG.length, 1)
const WAITS = { topic: 'nobody', responseTopic: 'reply', correlationData: 'c', timeoutSeconds: 300 }

interface Holder {
  name: string
  /** How many to measure. */
  count: number
  /** How many to send to a small node. */
  floodCount: number
  fill(caller: Caller, count: number): Promise<unknown>
  /** Ends what outlives the caller's connections. */
  empty?(caller: Caller): Promise<unknown>
  /** Set if the charge is a fixed reservation, or is mostly for native memory. The growth must then stay below it. */
  isBound?: true
  inCi?: true
}

type Flood = Pick<Holder, 'name' | 'floodCount' | 'fill' | 'empty'>

async function repeat(count: number, step: (index: number) => Promise<unknown>): Promise<void> {
  for (let i = 0; i < count; i++) await step(i)
}

function publishBatch(caller: Caller, messages: object[]): Promise<unknown> {
  return caller.node.fetch('POST', '/api/v1/tenants/default/publish/batch', { messages }).then((each) => each.text())
}

/** Opens event streams, and waits until the node has opened all that it accepts. */
async function openStreams(caller: Caller, count: number, path: string): Promise<void> {
  await caller.send('api', count, head('GET', path))
  await until('an event stream is open', () => caller.node.metric('flockmq_api_streams'))
}

function usersFile(count: number): string {
  return `name\n${Array.from({ length: count }, (_, i) => `u${i.toString(36)}`).join('\n')}\n`
}

const HOLDERS: Holder[] = [
  { name: 'connections without a token', count: 1000, floodCount: 4000, fill: (caller, n) => caller.send('api', n) },
  {
    name: 'connections with a token',
    count: 1000,
    floodCount: 7000,
    fill: (caller, n) => caller.send('api', n, head('GET', '/traces')),
  },
  {
    name: 'incomplete headers with many fields',
    count: 100,
    floodCount: 3000,
    inCi: true,
    fill: (caller, n) => caller.send('api', n, `GET / HTTP/1.1\r\n${FIELDS}`),
  },
  {
    name: 'incomplete headers with a long URL',
    count: 40,
    floodCount: 3000,
    isBound: true,
    fill: (caller, n) => caller.send('api', n, 'GET /', BIG.subarray(0, 200 * KIB)),
  },
  {
    name: 'refused requests whose body has not arrived',
    count: 80,
    floodCount: 3000,
    fill: (caller, n) =>
      caller.send('api', n, `POST /api/v1/bans HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n${FIELDS}\r\n`),
  },
  {
    name: 'queries of requests',
    count: 20,
    floodCount: 1000,
    fill: (caller, n) => {
      const query = Array.from({ length: 5000 }, (_, i) => `p${i}=v${i}`).join('&')
      return caller.send('api', n, head('POST', `/publish?${query}`, 100))
    },
  },
  {
    name: 'pipelined requests',
    count: 60,
    floodCount: 700,
    fill: (caller, n) => caller.send('api', n, ...post('/request', WAITS), BIG.subarray(0, 256 * KIB)),
    // A connection whose reads are paused does not notice that its client has left.
    empty: (caller) => publishBatch(caller, [{ topic: 'reply', correlationData: 'c' }]),
  },
  {
    name: 'requests that wait for their body',
    count: 500,
    floodCount: 1500,
    fill: (caller, n) => caller.send('api', n, head('POST', '/publish', 100)),
  },
  {
    name: 'headers of requests',
    count: 50,
    floodCount: 1500,
    fill: (caller, n) => caller.send('api', n, head('POST', '/publish', 100, `${FIELDS}y: ${'y'.repeat(99_999)}\r\n`)),
  },
  {
    name: 'incomplete bodies',
    count: 8,
    floodCount: 100,
    inCi: true,
    fill: (caller, n) => caller.send('api', n, head('POST', '/publish', BIG.length + 1), BIG),
  },
  {
    name: 'requests that wait for a reply',
    count: 300,
    floodCount: 1000,
    fill: (caller, n) => caller.send('api', n, ...post('/request', WAITS)),
  },
  {
    name: 'parsed bodies',
    count: 20,
    floodCount: 400,
    inCi: true,
    fill: (caller, n) => {
      const userProperties = Object.fromEntries(Array.from({ length: 5000 }, (_, i) => [`p${i}`, `v${i}`]))
      return caller.send('api', n, ...post('/request', { ...WAITS, userProperties }))
    },
  },
  {
    name: 'unread responses',
    count: 4,
    floodCount: 200,
    inCi: true,
    fill: (caller, n) => caller.send('api', n, head('GET', '/retained/message?topic=escaped')),
  },
  {
    name: 'filters of event streams',
    count: 16,
    floodCount: 200,
    fill: (caller, n) =>
      repeat(n, (i) => {
        const filters = Array.from({ length: 64 }, (_, j) => `filter=${i}-${j}${'/level/+'.repeat(60)}`)
        return caller.send('api', 1, head('GET', `/messages?${filters.join('&')}`))
      }),
  },
  {
    name: 'unread events',
    count: 4,
    floodCount: 200,
    fill: async (caller, n) => {
      await openStreams(caller, n, '/messages?filter=events')
      const messages = Array(200).fill({ topic: 'events', payload: 'x'.repeat(4000) })
      await until('an event is dropped', async () => {
        const before = await caller.node.metric('flockmq_api_stream_events_dropped_total')
        await publishBatch(caller, messages)
        return (await caller.node.metric('flockmq_api_stream_events_dropped_total')) > before
      })
    },
  },
  {
    name: 'samples',
    count: 8,
    floodCount: 40,
    fill: async (caller, n) => {
      await openStreams(caller, n, '/messages/sample?filter=sampled')
      await publishBatch(caller, Array(60).fill({ topic: 'sampled', payload: 'x'.repeat(16 * KIB) }))
    },
  },
  {
    name: 'unread downloads',
    count: 4,
    floodCount: 20,
    fill: (caller, n) => caller.send('api', n, head('GET', '/backup')),
  },
  {
    name: 'unread queries of fields',
    count: 4,
    floodCount: 40,
    isBound: true,
    fill: (caller, n) => caller.send('api', n, head('GET', '/streams/history/fields.csv?fields=payload')),
  },
  {
    name: 'traces',
    count: 6,
    floodCount: 12,
    fill: async (caller, n) => {
      await repeat(n, () => caller.fetch('POST', '/traces', JSON.stringify({ topic: 'traced/#', seconds: 3600 })))
      const request = (i: number): string => `POST /traced/${i}?qos=0 HTTP/1.1\r\ncontent-length: 0\r\n\r\n`
      await caller.send('http', 8, ...Array.from({ length: 500 }, (_, i) => request(i)))
    },
    empty: async (caller) => {
      const { traces } = await caller.node.call<{ traces: { id: string }[] }>('GET', '/tenants/default/traces')
      for (const { id } of traces) await caller.node.call('DELETE', `/tenants/default/traces/${id}`)
    },
  },
  {
    name: 'gRPC connections',
    count: 200,
    floodCount: 1000,
    isBound: true,
    fill: (caller, n) => repeat(n, () => caller.call(1, HEALTH, Buffer.alloc(1), { token: false, ends: false })),
  },
  {
    name: 'gRPC calls without a token',
    count: 1,
    floodCount: 60,
    inCi: true,
    fill: (caller, n) => {
      const request = frame(BIG.subarray(0, 120 * KIB)).subarray(0, -1)
      return repeat(n, () => caller.call(64, HEALTH, request, { token: false, ends: false }))
    },
  },
  {
    name: 'incomplete gRPC requests',
    count: 3,
    floodCount: 48,
    fill: (caller, n) => caller.call(n, PUBLISH, frame(Buffer.alloc(4 * MIB)).subarray(0, -1), { ends: false }),
  },
  {
    name: 'unread gRPC responses',
    count: 16,
    floodCount: 48,
    fill: (caller, n) => caller.call(n, GET_RETAINED, frame(Buffer.concat([field(1, 'default'), field(2, 'escaped')]))),
  },
  {
    name: 'incomplete headers of devices',
    count: 100,
    floodCount: 3000,
    fill: (caller, n) => caller.send('http', n, `GET / HTTP/1.1\r\n${FIELDS}`),
  },
  {
    name: 'incomplete bodies of devices',
    count: 8,
    floodCount: 100,
    inCi: true,
    fill: (caller, n) => caller.send('http', n, `POST /a HTTP/1.1\r\ncontent-length: ${BIG.length + 1}\r\n\r\n`, BIG),
  },
  {
    name: 'headers of devices',
    count: 100,
    floodCount: 3000,
    fill: (caller, n) => caller.send('http', n, `POST /a HTTP/1.1\r\ncontent-length: 1\r\n${FIELDS}\r\n`),
  },
  {
    name: 'unread downloads of devices',
    count: 8,
    floodCount: 400,
    // The first responses fill the kernel's buffers.
    fill: (caller, n) => repeat(n, (i) => caller.send('http', 1, `GET /big/${i % 8} HTTP/1.1\r\n\r\n`.repeat(16))),
  },
]

const EMPTY_MESSAGES: Flood = {
  name: 'a gRPC batch of two million empty messages',
  floodCount: 1,
  fill: (caller, n) => caller.call(n, PUBLISH, frame(Buffer.alloc(4 * MIB - KIB, field(2)))),
}

/** These hold their memory only while they run. */
const BURSTS: Flood[] = [
  EMPTY_MESSAGES,
  {
    name: 'an import of 700,000 names',
    floodCount: 1,
    fill: (caller) => caller.fetch('POST', '/user-import?dryRun=true&exact=true', usersFile(700_000)).catch(() => {}),
  },
  {
    name: 'batches of small messages',
    floodCount: 100,
    fill: (caller, n) =>
      caller.send(
        'api',
        n,
        ...post('/publish/batch', { messages: Array(1000).fill({ topic: 'a', qos: 1, retain: true }) }),
      ),
  },
  {
    name: 'unread documentation',
    floodCount: 300,
    fill: (caller, n) =>
      caller.send(
        'api',
        n,
        'GET /api/docs HTTP/1.1\r\nhost: a\r\n\r\nGET /console/console.js HTTP/1.1\r\nhost: a\r\n\r\n'.repeat(10),
      ),
  },
]

function optionsOf(nodeOptions: string): FleetOptions {
  const tokens = (['default', 'other'] as const).flatMap((name) =>
    [`token=${TOKENS[name]}`, 'role=admin', `tenant=${name}`].map((each) => `api.tokens.${name}.${each}`),
  )
  const http = ['type=http', 'host=127.0.0.1', 'port=0'].map((each) => `mqtt.listeners.http.${each}`)
  return {
    engine: 'rocksdb',
    token: TOKENS.operator,
    env: { NODE_OPTIONS: `${MEMORY_PROBE} ${nodeOptions}` },
    set: [`api.token=${TOKENS.operator}`, ...tokens, ...http],
  }
}

/** Starts a node with the data that the holders read. */
async function start(fleet: Fleet, hasHistory = false): Promise<Caller> {
  const node = fleet.add()
  await node.start()
  await node.ready()
  const retain = (topic: string, payload: Buffer): Promise<unknown> =>
    node.call('PUT', '/tenants/default/retained/message', { topic, payloadBase64: payload.toString('base64') })
  await retain('escaped', ESCAPED)
  await repeat(8, (i) => retain(`big/${i}`, randomBytes(BIG.length)))
  const caller = new Caller(node)
  if (!hasHistory) return caller
  await node.call('POST', '/tenants/default/streams', { name: 'history', filters: ['history'] })
  await repeat(12, () =>
    publishBatch(caller, Array(1000).fill({ topic: 'history', qos: 1, payload: 'x'.repeat(1000) })),
  )
  return caller
}

/** Returns the charged and the live bytes at a moment when the charge is steady and satisfies `isExpected`. */
function measure(node: NodeProcess, isExpected: (charged: number) => boolean): Promise<[number, number]> {
  let charged = 0
  return until(
    () => `the charge is steady, and not ${charged} bytes`,
    async () => {
      charged = await node.metric(HELD)
      if (!isExpected(charged)) return null
      const live = await liveBytes(node)
      return Math.abs((await node.metric(HELD)) - charged) < 16 * KIB ? ([charged, live] as [number, number]) : null
    },
  )
}

function isIdle(charged: number): boolean {
  return charged < 128 * KIB
}

function untilReleased(caller: Caller, empty: Holder['empty']): Promise<unknown> {
  return until(async () => {
    await empty?.(caller)
    expect(await caller.node.metric(HELD)).toSatisfy(isIdle)
  })
}

async function expectAgreement(caller: Caller, { count, fill, empty, isBound }: Holder): Promise<void> {
  const [idle, liveBefore] = await measure(caller.node, isIdle)
  try {
    await fill(caller, count)
    const [full, live] = await measure(caller.node, (charged) => charged > 2 * MIB)
    const [charged, grown] = [full - idle, live - liveBefore]
    expect(grown).toBeLessThan(isBound ? charged : 2 * charged)
    if (!isBound) expect(grown).toBeGreaterThan(charged / 2)
  } finally {
    caller.close()
    await untilReleased(caller, empty)
  }
}

/** Waits until the node has taken what it accepts, and then uses it as another tenant. */
async function expectServing(node: NodeProcess, heldBytesMax: number): Promise<void> {
  const [charged] = await measure(node, () => true)
  expect(charged).toBeLessThanOrEqual(heldBytesMax / 2)
  const url = `${node.api}/api/v1/tenants/other/retained/message`
  const headers = { authorization: `Bearer ${TOKENS.other}`, 'content-type': 'application/json' }
  const body = JSON.stringify({ topic: 'a', payload: 'x'.repeat(10 * KIB) })
  expect(await (await fetch(url, { method: 'PUT', headers, body })).json()).toHaveProperty('result')
  expect(await (await fetch(`${url}?topic=a`, { headers })).json()).toMatchObject({ bytes: 10 * KIB })
}

async function floodEach(fleet: Fleet): Promise<void> {
  const caller = await start(fleet, true)
  for (const { name, floodCount, fill, empty } of [...HOLDERS, ...BURSTS]) {
    try {
      await fill(caller, floodCount)
      await expectServing(caller.node, 128 * MIB)
    } catch (cause) {
      throw new Error(`The node does not withstand ${name}`, { cause })
    } finally {
      caller.close()
    }
    await untilReleased(caller, empty)
  }
}

describe('the charged bytes agree with the growth within a factor of two', () => {
  const fleet = new Fleet(optionsOf(''))
  let caller: Caller
  beforeAll(async () => {
    caller = await start(fleet, RUNS_LONG_TESTS)
    // The first call loads gRPC and its schemas.
    await caller.call(1, GET_RETAINED, frame(field(1, 'default')))
    await caller.call(1, PUBLISH, frame(field(1, 'default')))
    await caller.fetch('POST', '/request', JSON.stringify({ ...WAITS, timeoutSeconds: 0.1 }))
    caller.close()
  })
  afterAll(() => fleet.end())
  for (const holder of HOLDERS)
    test(holder.name, holder.inCi ? {} : { tags: 'long' }, () => expectAgreement(caller, holder))
})

describe('a node with a heap of 128 MiB', () => {
  const small = optionsOf('--max-old-space-size=128')

  test('serves another tenant while one fills several holders', () =>
    using(async (fleet) => {
      const caller = await start(fleet)
      try {
        await EMPTY_MESSAGES.fill(caller, EMPTY_MESSAGES.floodCount)
        for (const { fill, floodCount } of HOLDERS.filter(({ inCi }) => inCi))
          await fill(caller, Math.min(floodCount, 100))
        await expectServing(caller.node, 48 * MIB)
      } finally {
        caller.close()
      }
    }, small))

  test('serves another tenant while one fills each holder', { tags: 'long' }, () => using(floodEach, small))

  test('serves the largest requests while it is idle', { tags: 'long' }, () =>
    using(async (fleet) => {
      const caller = await start(fleet)
      const expectOk = async (path: string, body: string): Promise<string> => {
        const { status, text } = await caller.fetch('POST', path, body)
        expect(status, text).toBe(200)
        return text
      }
      await expectOk('/publish', JSON.stringify({ topic: 'a', qos: 1, payloadBase64: BIG.toString('base64') }))
      const userProperties = Object.fromEntries(Array.from({ length: 90 }, (_, i) => [`p${i}`, 'v']))
      const messages = Array(1000).fill({ topic: 'a', qos: 1, payload: 'x'.repeat(300), userProperties })
      expect(JSON.parse(await expectOk('/publish/batch', JSON.stringify({ messages })))).toMatchObject({ failed: 0 })
      const rows = Array.from({ length: 100_000 }, (_, i) => `device-${String(i).padStart(32, '0')}\n`)
      await expectOk('/user-import?dryRun=true', `name\n${rows.join('')}`)
      expect((await caller.fetch('GET', '/retained/message?topic=escaped')).status).toBe(200)
      expect((await caller.fetch('GET', '/backup')).status).toBe(200)
    }, small),
  )
})

test.runIf(canLimitMemory())(
  'a node in 512 MiB serves another tenant while one fills each holder',
  { tags: 'long' },
  async () => {
    const cgroup = new MemoryCgroup(512 * MIB)
    try {
      await using(floodEach, { ...optionsOf(''), prefix: cgroup.launcher })
      expect(cgroup.kills).toBe(0)
    } finally {
      await cgroup.remove()
    }
  },
)

describe('without a quorum', { tags: 'long' }, () => {
  const stalled: Omit<Holder, 'floodCount'>[] = [
    {
      name: 'pending publishes',
      count: 5,
      fill: (caller, n) =>
        repeat(n, (i) => {
          const messages = Array.from({ length: 1000 }, (_, j) => ({
            topic: `${i}/${j}`,
            payload: 'x',
            qos: 1,
            retain: true,
          }))
          return caller.send('api', 1, ...post('/publish/batch', { messages }))
        }),
    },
    {
      name: 'audit entries',
      count: 1500,
      fill: (caller, n) =>
        repeat(n, (i) =>
          caller.fetch('POST', '/users', JSON.stringify({ name: `${i} ${'x'.repeat(200)}`, unknown: 1 })),
        ),
    },
  ]
  test.each(stalled)('the charge for $name agrees with the growth', ({ count, fill }) =>
    using(async (fleet) => {
      const [node, ...others] = (await fleet.star(3)) as [NodeProcess, ...NodeProcess[]]
      await fleet.replicated(3)
      const caller = new Caller(node)
      await caller.fetch('POST', '/users', '{}')
      await publishBatch(caller, [{ topic: 'a', payload: 'x', qos: 1, retain: true }])
      const [idle, liveBefore] = await measure(node, () => true)
      for (const other of others) other.signal('SIGSTOP')
      try {
        // The node gives up on a publish after some time, so a slow attempt is repeated.
        const [full, live] = await until('the holder is full', async () => {
          await fill(caller, count)
          const measured = await measure(node, () => true)
          return measured[0] > 2 * MIB ? measured : null
        })
        expect((live - liveBefore) / (full - idle)).toSatisfy((ratio: number) => ratio > 0.5 && ratio < 2)
      } finally {
        caller.close()
      }
    }, optionsOf('')),
  )
})
