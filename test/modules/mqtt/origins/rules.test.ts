/** What users see of rules in the publish stage, on a real broker. steps.test.ts has the cases for every origin. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { Qos2Inbound } from '../../../../src/mqtt/inbound/qos2-inbound.ts'
import type { RawClient } from '../../../clients/conformance/client.ts'
import type { ConnectFields, Received } from '../../../clients/conformance/wire.ts'
import { rawConnect } from '../../../support/raw-connect.ts'
import { until } from '../../../support/wait.ts'
import { ORIGINS } from './origins.ts'
import { Rig, type Tenant } from './rig.ts'

let rig: Rig
beforeAll(async () => {
  rig = await Rig.start()
})
afterAll(() => rig.stop())

const PERSISTENT = { clientId: 'p', clean: false, properties: { sessionExpiry: 600 } }
const COPY = { name: 'copy', filter: 'in/#', publish: { topic: 'out/{topic}' } }
const VALID = { name: 'valid', filter: 'in/#', require: 'payload.temp > 0' }

async function tenantWith(rules: object[], settings?: object): Promise<Tenant> {
  const tenant = await rig.tenant(settings)
  onTestFinished(() => tenant.close())
  await tenant.setRules(...rules)
  return tenant
}

async function connect(tenant: Tenant, fields: ConnectFields = {}): Promise<RawClient> {
  const port = Number(new URL(rig.broker.url).port)
  const client = await rawConnect(port, { clientId: 'c', username: `${tenant.name}/device`, ...fields })
  tenant.onClose(() => client.drop())
  return client
}

/** Returns each message that the tenant's subscriber has received, as its topic and payload. */
async function seen(tenant: Tenant): Promise<string[]> {
  await tenant.flush()
  return tenant.received.filter(({ topic }) => !topic.startsWith('flush/')).map((it) => `${it.topic} ${it.payload}`)
}

async function retained(tenant: Tenant): Promise<string[]> {
  const { messages } = await tenant.api<{ messages: Tenant['received'] }>('GET', '/retained?payload=true')
  return messages.map(({ topic, payload }) => `${topic} ${payload}`)
}

async function errorsOf(tenant: Tenant, rule: string): Promise<number> {
  return (await tenant.api<{ counters: { errors: number } }>('GET', `/rules/${rule}`)).counters.errors
}

test('an output that matches its own rule does not trigger it', async () => {
  const tenant = await tenantWith([{ name: 'again', filter: 'a/#', publish: { topic: 'a/{topic}' } }])
  await (await connect(tenant)).publish('a/b', 'x', { qos: 1 })
  expect(await seen(tenant)).toEqual(['a/b x', 'a/a/b x'])
})

test('the permission applies to the topic that the client sent', async () => {
  const tenant = await tenantWith([
    { name: 'in', filter: 'open', set: { topic: 'denied/in' } },
    { name: 'out', filter: 'denied/out', set: { topic: 'open' } },
  ])
  const client = await connect(tenant)
  expect(await client.publish('open', 'x', { qos: 1 })).toBe(0)
  expect(await client.publish('denied/out', 'x', { qos: 1 })).toBe(0x87)
  expect(await seen(tenant)).toEqual(['denied/in x'])
})

test('a rewrite leaves subscriptions and a binary payload alone, and No Local covers outputs', async () => {
  const tenant = await tenantWith([{ name: 'move', filter: 'old', set: { topic: 'in/new' } }, COPY])
  const [subscriber, publisher] = [await tenant.connect('reader'), await connect(tenant)]
  const received: [string, Buffer][] = []
  subscriber.on('message', (topic, bytes) => received.push([topic, bytes]))
  await subscriber.subscribeAsync(['old', 'in/new'])
  await publisher.subscribe('#', 4)
  const payload = Buffer.from([0xff, 0, 0xfe, 0x7b])
  await publisher.publish('old', '', { qos: 1, payload })
  await until(() => expect(received).toEqual([['in/new', payload]]))
  await publisher.expectSilence()
})

test('a change of rules applies to a cached topic, a topic alias and a run of QoS 0 messages', async () => {
  const tenant = await tenantWith([])
  const client = await connect(tenant)
  const send = async (payload: string) => {
    await client.publish('in/a', payload)
    await client.publish('', payload, { properties: { topicAlias: 1 } })
    await client.expectSilence()
  }
  await client.publish('in/a', '0', { properties: { topicAlias: 1 } })
  await send('1')
  await tenant.setRules({ name: 'move', filter: 'in/a', set: { topic: 'b' } })
  await send('2')
  await tenant.setRules()
  await send('3')
  expect(await seen(tenant)).toEqual(['in/a 0', 'in/a 1', 'in/a 1', 'b 2', 'b 2', 'in/a 3', 'in/a 3'])
})

describe('a refusal', () => {
  test.each([1, 2] as const)(
    'at QoS %i names the rule, and frees the packet id of a persistent session',
    async (qos) => {
      const tenant = await tenantWith([VALID])
      const client = await connect(tenant, PERSISTENT)
      client.sendPublish({ topic: 'in/a', payload: 'secret', qos, packetId: 7 })
      const { reasonCode, properties } = await client.next()
      expect([reasonCode, properties.reasonString]).toEqual([0x99, 'The message does not meet rule "valid"'])
      expect(await client.publish('in/a', '{"temp":1}', { qos, packetId: 7 })).toBe(0)
      expect(await seen(tenant)).toEqual(['in/a {"temp":1}'])
    },
  )

  test.each([1, 2] as const)('at QoS %i is a normal acknowledgement for MQTT 3.1.1', async (qos) => {
    const tenant = await tenantWith([VALID])
    const client = await connect(tenant, { version: 4, clean: false })
    await client.publish('in/a', 'bad', { qos })
    await client.publish('in/a', '{"temp":1}', { qos })
    expect(await seen(tenant)).toEqual(['in/a {"temp":1}'])
    expect(tenant.eventsAbout('in/a')).toEqual(['message.dropped rule-refused'])
  })

  test('is status 400 with the rule over HTTP', async () => {
    const response = await (await tenantWith([VALID])).fetch('POST', '/publish', { topic: 'in/a', payload: 'bad' })
    expect([response.status, await response.text()]).toEqual([400, expect.stringContaining('valid')])
  })
})

test('a drop is acknowledged and counted, and keeps the outputs', async () => {
  const tenant = await tenantWith([{ ...COPY, drop: true }])
  expect(await (await connect(tenant)).publish('in/a', 'x', { qos: 1 })).toBe(0)
  expect(await seen(tenant)).toEqual(['out/in/a x'])
  expect(tenant.eventsAbout('in/a')).toEqual(['message.dropped rule-dropped'])
})

test.each([true, false])(
  'a repeated QoS 2 message adds no output twice, even after the rules have moved (known as routed: %s)',
  async (isKnown) => {
    // After a crash, the session does not know that the first attempt was complete.
    if (!isKnown) {
      const spy = vi.spyOn(Qos2Inbound.prototype, 'storeRouted').mockReturnValue(null)
      onTestFinished(() => spy.mockRestore())
    }
    const each = { name: 'each', filter: 'in/a', forEach: 'payload', publish: { topic: 'out/{item}' } }
    const changes = { name: 'changes', filter: 'in/a', changed: 'text', publish: { topic: 'out/changed' } }
    const tenant = await tenantWith([changes, each])
    await tenant.api('POST', '/streams', { name: 's', filters: ['in/#', 'out/#'], partitions: 1 })
    const reader = await connect(tenant, { ...PERSISTENT, clientId: 'reader' })
    await reader.subscribe('#', 1)
    const publish = { topic: 'in/a', payload: '[1,2]', qos: 2, packetId: 9 } as const
    const first = await connect(tenant, PERSISTENT)
    first.sendPublish(publish)
    await first.expect('pubrec')
    first.drop()
    await tenant.setRules({ name: 'added', filter: 'in/a', publish: { topic: 'out/added' } }, each, changes)
    const second = await connect(tenant, PERSISTENT)
    await second.publish('in/a', '', { ...publish, dup: true })
    await second.publish('out/end', '', { qos: 1 })

    const topics = ['in/a', 'out/changed', 'out/1', 'out/2', ...(isKnown ? [] : ['out/added']), 'out/end']
    const queued: Received[] = []
    while (queued.at(-1)?.topic !== 'out/end') queued.push(await reader.receive())
    expect(queued.map(({ topic }) => topic)).toEqual(topics)
    const { messages } = await tenant.api<{ messages: Tenant['received'] }>('GET', '/streams/s/messages')
    expect(messages.map(({ topic }) => topic).sort()).toEqual(topics.toSorted())
  },
)

describe('`changed`', () => {
  const CHANGES = { name: 'c', filter: 'in/#', changed: 'text', publish: { topic: 'out' } }
  const LEAK = { when: 'payload.leak', changed: 'payload.leak' }
  const LONG = '1700000000.12345678'
  const [wet, dry] = [{ leak: true }, { leak: false }]
  const to = (topic: string) => ({ publish: { topic } })
  const outputsOf = async (tenant: Tenant) => (await seen(tenant)).filter((line) => line.startsWith('out'))

  // Each digit is the number of outputs of one message.
  test.each<[string, object, unknown[], string]>([
    ['a repeated value', {}, [1, 1, 2, 1, 1], '10110'],
    ['three leaks', LEAK, [wet, wet, dry, wet, dry, dry, wet], '1001001'],
    ['the same value while `when` is false', { ...LEAK, changed: "'x'" }, [dry, wet, dry, wet], '0100'],
    ['a missing value', { when: 'has(payload.e)', changed: 'payload.e' }, [{ e: 1 }, {}, { e: 1 }, { e: 1 }], '1010'],
    [
      'two sensors',
      { changed: 'payload[1]', ...to('out/door{payload[0]}') },
      [
        [1, 0],
        [2, 0],
        [1, 0],
        [2, 1],
        [1, 0],
      ],
      '11010',
    ],
    [
      'the value in the topic',
      { changed: 'payload.s', ...to("out/{payload['s']}") },
      [{ s: 1 }, { s: 0 }, { s: 1 }, { s: 1 }],
      '1110',
    ],
    [
      'an all-clear without its topic',
      { when: 'size(payload) > 0', changed: 'size(payload)', ...to('out/{payload[0]}') },
      [[1], [2], [1], [], [2], [1], [1]],
      '1100110',
    ],
    [
      'a topic from a part of the value',
      { changed: 'payload', ...to('out/{payload[0]}') },
      [[1], [0], [1], [1]],
      '1110',
    ],
    ['two sensors in bytes', { changed: 'bytes.uint8(1)', ...to('out/{bytes.uint8(0)}') }, [10, 20, 10, 21], '1101'],
    ['the value in the topic in another form', to("out/{payload > 0 ? 'on' : 'off'}"), [1, 0, 1, 1], '1110'],
    ['a bare long decimal', { changed: 'payload' }, [`${LONG}1`, `${LONG}2`, `${LONG}2`], '110'],
    [
      'a long decimal beside another',
      { changed: '[topic, payload[0]]' },
      [`[${LONG}1,0]`, `[${LONG}2,0]`, `[${LONG}2,9${LONG}]`],
      '110',
    ],
    ['a list', { forEach: 'payload', ...to('out/{item}') }, [[1], [1], [], [1], [1, 2], [3], [1, 2]], '1001212'],
  ])('with %s', async (_, rule, values, expected) => {
    const payloads = values.map((value) => (typeof value === 'string' ? value : JSON.stringify(value)))
    const tenant = await tenantWith([{ ...CHANGES, ...rule }])
    let [counts, total] = ['', 0]
    for (const [i, payload] of payloads.entries()) {
      await (await connect(tenant, { clientId: `c${i}` })).publish('in/a', payload, { qos: 1 })
      const { length } = await outputsOf(tenant)
      counts += length - total
      total = length
    }
    expect(counts).toBe(expected)
    expect(await tenant.api('GET', '/rules/c')).toMatchObject({ counters: { outputs: total, errors: 0 } })

    const pipelined = await tenantWith([{ ...CHANGES, ...rule }])
    const client = await pipelined.connect('device')
    await Promise.all(payloads.map((payload) => client.publishAsync('in/a', payload, { qos: 1 })))
    expect(await outputsOf(pipelined)).toEqual(await outputsOf(tenant))
  })

  // A step is an input topic below `in/`, and + for a leak or - for none.
  test.each([
    ['in/+', 'out', 'a- b- c- a+ b+ c+ a+ b+ c+', '000111000'],
    ['in/+', 'out', 'a+ b+ b- a+ b+ b+', '110110'],
    ['in/#', 'out/{topic[1]}', 'a/1+ a/2+ b/1+ a/1+ a/2+', '11100'],
    ['in/+/+', 'out/{topic[1]}{topic[2]}', 'a/bc+ ab/c+ a/bc+', '110'],
  ])(
    'with the filter %s and the output topic %s, each room has its alarm: %s',
    async (filter, topic, steps, expected) => {
      const tenant = await tenantWith([{ ...CHANGES, ...LEAK, filter, ...to(topic) }])
      const client = await connect(tenant)
      let [counts, total] = ['', 0]
      for (const step of steps.split(' ')) {
        await client.publish(`in/${step.slice(0, -1)}`, JSON.stringify(step.endsWith('+') ? wet : dry), { qos: 1 })
        const { length } = await outputsOf(tenant)
        counts += length - total
        total = length
      }
      expect(counts).toBe(expected)
    },
  )

  test.each(ORIGINS)('shares its memory with $name', async ({ send }) => {
    const tenant = await tenantWith([{ ...CHANGES, publish: { topic: 'out', retain: false } }])
    const client = await connect(tenant)
    await client.publish('in/a', 'ON', { qos: 1 })
    for (const [i, payload] of ['ON', 'OFF'].entries()) {
      await send(tenant, { topic: 'in/a', payload })
      await until(() => expect(tenant.received.filter(({ topic }) => topic === 'in/a')).toHaveLength(i + 2))
    }
    await client.publish('in/a', 'ON', { qos: 1 })
    expect(await outputsOf(tenant)).toEqual(['out ON', 'out OFF', 'out ON'])
  })

  test('repeats a value at a higher QoS, with RETAIN, after a deletion, and after the rule was off', async () => {
    const tenant = await tenantWith([CHANGES])
    const client = await connect(tenant)
    const kept = { qos: 1, retain: true } as const
    for (const options of [{}, {}, { qos: 1 } as const, kept, {}, kept]) await client.publish('in/a', '1', options)
    for (const payload of ['', '1']) await client.publish('in/a', payload, kept)
    await tenant.api('PUT', '/retained/message', { topic: 'in/a', payload: '2' })
    expect(await retained(tenant)).toEqual(['in/a 2', 'out 2'])
    await client.publish('in/a', '2', kept)
    await tenant.setRules({ ...CHANGES, enabled: false })
    await tenant.setRules(CHANGES)
    await client.publish('in/a', '2', kept)
    expect(await outputsOf(tenant)).toEqual(['out 1', 'out 1', 'out 1', 'out ', 'out 1', 'out 2', 'out 2'])
  })

  test('remembers neither a refused message nor a failed output, nor more than its quota', async () => {
    const rules = [
      { ...CHANGES, filter: 'in/+', ...to('out/{topic[1]}') },
      { name: 'r', filter: 'in/#', require: 'qos < 2' },
    ]
    const tenant = await tenantWith(rules, { changedTopicsMax: 1, retainTopicsMax: 1 })
    const client = await connect(tenant)
    expect(await client.publish('in/a', '1', { qos: 2 })).toBe(0x99)
    for (const topic of ['in/a', 'in/b', 'in/a', 'in/b']) await client.publish(topic, '1', { qos: 1 })
    expect(await outputsOf(tenant)).toEqual(['out/a 1', 'out/b 1', 'out/b 1'])
    for (let i = 0; i < 2; i++) expect(await client.publish('in/a', '2', { qos: 1, retain: true })).toBe(0x97)
  })
})

describe.each(['streamBytesMax', 'persistentSessionBytesMax'])('outputs that exceed %s only together', (quota) => {
  const split = { name: 'split', filter: 'in/#', forEach: '[1, 2, 3, 4]', publish: { topic: 'out/{item}' } }
  const origins = ORIGINS.filter(({ kind }) => kind !== 'connector' && (kind !== 'qos0' || quota === 'streamBytesMax'))

  test.each(origins.map((origin, i) => ({ ...origin, rule: i % 2 === 0 ? split : { ...split, changed: 'text' } })))(
    'are not stored for $name',
    async ({ send, kind, rule }) => {
      const tenant = await tenantWith([rule], { [quota]: 100_000 })
      if (quota === 'streamBytesMax')
        await tenant.api('POST', '/streams', { name: 's', filters: ['out/#'], partitions: 1 })
      const reader = await connect(tenant, { ...PERSISTENT, clientId: 'reader' })
      await reader.subscribe('out/#', 1)
      const outcome = await send(tenant, { topic: 'in/a', payload: 'x'.repeat(30_000) })
      if (kind === 'client' || kind === 'device' || kind === 'api') {
        expect([outcome, await seen(tenant)]).toEqual([kind === 'api' ? 'QUOTA_EXCEEDED' : '0x97', []])
      } else await tenant.untilReceived('out/4')
      expect(await (await connect(tenant)).publish('in/b', 'small', { qos: 1 })).toBe(0)
      if (quota === 'streamBytesMax') {
        const { messages } = await tenant.api<{ messages: unknown[] }>('GET', '/streams/s/messages')
        expect(messages).toHaveLength(4)
      } else expect(String((await reader.receive()).payload)).toBe('small')
    },
  )
})

test.each(ORIGINS.filter(({ kind }) => kind === 'will' || kind === 'delayed'))(
  'the copies at QoS 0 of $name do not count against the storage quota',
  async ({ send }) => {
    const tenant = await tenantWith([], { persistentSessionBytesMax: 100_000, queueDropPolicy: 'refuse' })
    const readers = []
    for (const [i, qos] of ([1, 0, 0, 0] as const).entries()) {
      readers.push(await connect(tenant, { ...PERSISTENT, clientId: `reader${i}` }))
      await readers[i]!.subscribe('in/#', qos)
    }
    await send(tenant, { topic: 'in/a', payload: 'x'.repeat(30_000) })
    for (const reader of readers) expect((await reader.receive()).payload).toHaveLength(30_000)
  },
)

test('under the policy refuse, outputs that exceed the whole storage quota hold up no later delayed message', async () => {
  const split = { name: 'split', filter: 'in/#', forEach: '[1, 2, 3, 4]', publish: { topic: 'out/{item}' } }
  const tenant = await tenantWith([split], { persistentSessionBytesMax: 100_000, queueDropPolicy: 'refuse' })
  const reader = await connect(tenant, { ...PERSISTENT, clientId: 'reader' })
  await reader.subscribe('out/#', 1)
  const { send } = ORIGINS.find(({ kind }) => kind === 'delayed')!
  await send(tenant, { topic: 'in/a', payload: 'x'.repeat(30_000) })
  await tenant.untilReceived('out/4')
  await send(tenant, { topic: 'in/b', payload: 'small' })
  expect(String((await reader.receive()).payload)).toBe('small')
})

describe.each([{ retainTopicsMax: 6 }, { retainBytesMax: 7_000 }])(
  'retained outputs that exceed %o only together',
  (quota) => {
    const publish = { topic: 'out/{topic[1]}/{item}', retain: true }
    const split = { name: 'split', filter: 'in/#', forEach: '[1, 2, 3, 4]', publish }
    const payload = 'x'.repeat(1_000)
    const topicsOf = async (tenant: Tenant) => (await retained(tenant)).map((each) => each.split(' ')[0])
    const OF_A = ['out/a/1', 'out/a/2', 'out/a/3', 'out/a/4']
    const origins = ORIGINS.filter(({ kind }) => kind !== 'connector')

    test.each(origins.map((origin, i) => ({ ...origin, rule: i % 2 === 0 ? split : { ...split, changed: 'text' } })))(
      'are not retained for $name',
      async ({ send, kind, rule }) => {
        const tenant = await tenantWith([rule], quota)
        const client = await connect(tenant)
        expect(await client.publish('in/a', payload, { qos: 1 })).toBe(0)
        const outcome = await send(tenant, { topic: 'in/b', payload })
        if (kind === 'client' || kind === 'device' || kind === 'api') {
          expect(outcome).toBe(kind === 'api' ? 'QUOTA_EXCEEDED' : '0x97')
          expect((await seen(tenant)).filter((each) => /^(in|out)\/b/.test(each))).toEqual([])
        } else await tenant.untilReceived('out/b/4')
        // A replacement needs no capacity, and the rest of the quota can still be used.
        expect(await client.publish('in/a', payload.toUpperCase(), { qos: 1 })).toBe(0)
        expect(await client.publish('single', 'x', { qos: 1, retain: true })).toBe(0)
        expect(await topicsOf(tenant)).toEqual([...OF_A, 'single'])
      },
    )

    test('count the outputs in flight once, and keep their order with a deletion', async () => {
      const tenant = await tenantWith([split], quota)
      const client = await connect(tenant)
      for (const topic of ['in/a', 'in/b', 'in/a']) client.sendPublish({ topic, payload })
      await client.publish('out/a/4', '', { qos: 1, retain: true })
      expect(await topicsOf(tenant)).toEqual(OF_A.slice(0, 3))
    })

    test('are not retained when the API sets their message', async () => {
      const tenant = await tenantWith([split], quota)
      await tenant.api('PUT', '/retained/message', { topic: 'in/a', payload })
      expect((await tenant.fetch('PUT', '/retained/message', { topic: 'in/b', payload })).ok).toBe(false)
      expect(await topicsOf(tenant)).toEqual(['in/a', ...OF_A])
    })
  },
)

describe('retained messages', () => {
  test('an empty one passes `require`, follows a rewrite and deletes the copies', async () => {
    const tenant = await tenantWith([{ name: 'move', filter: 'old', set: { topic: 'in/a' } }, VALID, COPY])
    const client = await connect(tenant)
    await client.publish('old', '{"temp":1}', { qos: 1, retain: true })
    expect(await retained(tenant)).toEqual(['in/a {"temp":1}', 'out/in/a {"temp":1}'])
    await client.publish('old', '', { qos: 1, retain: true })
    expect(await retained(tenant)).toEqual([])
  })

  test('the last output of the last input wins', async () => {
    const publish = { topic: 'last', payload: 'item', retain: true }
    const tenant = await tenantWith([{ name: 'each', filter: 'in', forEach: 'payload', publish }])
    const client = await connect(tenant)
    client.sendPublish({ topic: 'in', payload: '[1,2,3,4]' })
    await client.publish('in', '[5,6]', { qos: 1 })
    expect(await retained(tenant)).toEqual(['last 6'])
  })

  test('one that the API sets meets the rules without a delivery, and a deletion by the API meets none', async () => {
    const tenant = await tenantWith([VALID, COPY])
    expect((await tenant.fetch('PUT', '/retained/message', { topic: 'in/a', payload: 'bad' })).status).toBe(400)
    await tenant.api('PUT', '/retained/message', { topic: 'in/a', payload: '{"temp":1}' })
    await tenant.api('DELETE', '/retained/message?topic=in/a')
    expect(await retained(tenant)).toEqual(['out/in/a {"temp":1}'])
    expect(await seen(tenant)).toEqual([])
  })
})

describe("what a rule makes obeys the tenant's settings", () => {
  const CASES = [
    ['retainEnabled', { retainEnabled: false }, { topic: 'out', retain: true }],
    ['packetBytesMax', { packetBytesMax: 1_024 }, { topic: 'out', payload: 'text + text + text' }],
    ['topicLevelBytesMax', { topicLevelBytesMax: 100 }, { topic: 'out/{payload.a}' }],
  ] as const
  const payload = JSON.stringify({ a: 'x'.repeat(400) })

  test.each(CASES)('%s skips an output', async (_name, settings, publish) => {
    const tenant = await tenantWith([{ name: 'r', filter: 'in', publish }], settings)
    expect(await (await connect(tenant)).publish('in', payload, { qos: 1 })).toBe(0)
    expect([await seen(tenant), await errorsOf(tenant, 'r')]).toEqual([[`in ${payload}`], 1])
  })

  test.each(CASES)('%s refuses a changed message', async (_name, settings, set) => {
    const tenant = await tenantWith([{ name: 'r', filter: 'in', set }], settings)
    expect(await (await connect(tenant)).publish('in', payload, { qos: 1 })).toBe(0x99)
    expect([await seen(tenant), await errorsOf(tenant, 'r')]).toEqual([[], 1])
  })

  test('a message is not dropped in favour of an output that is too large', async () => {
    const [, settings, publish] = CASES[1]
    const tenant = await tenantWith([{ name: 'r', filter: 'in', publish, drop: true }], settings)
    expect(await (await connect(tenant)).publish('in', payload, { qos: 1 })).toBeLessThan(0x80)
    const kept = await tenant.api('GET', '/rules/r/dead-letters?payload=true')
    expect(kept).toMatchObject({ deadLetters: [{ message: { topic: 'in', payload } }] })
  })

  test('outputs count against the inbound rate', async () => {
    const rule = { name: 'each', filter: 'in', forEach: 'payload', publish: { topic: 'out' } }
    const tenant = await tenantWith([rule], { inboundMessagesPerSecondMax: 4 })
    const publish = (topic: string, body: string) => rig.broker.publish(topic, body, { tenant: tenant.name })
    await publish('in', JSON.stringify(new Array(200).fill(0)))
    await until(() => expect(tenant.countOf('out')).toBe(200))
    await expect(publish('other', '')).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
  })
})

describe('connectors', () => {
  /** Bridges `in/#` from another tenant of the same broker, and `out/#` to it. Returns that tenant. */
  async function bridge(tenant: Tenant, name: string): Promise<Tenant> {
    const remote = await tenantWith([])
    const definition = {
      type: 'mqtt',
      url: rig.broker.url,
      username: `${remote.name}/bridge`,
      in: [{ filter: 'in/#' }],
      out: [{ filter: 'out/#' }],
    }
    await tenant.api('POST', '/connectors', { name, definition })
    tenant.onClose(() => tenant.api('DELETE', `/connectors/${name}?force=true`))
    const isSubscribed = () =>
      rig.events.some(
        (it) =>
          it.tenant === remote.name &&
          it.type === 'subscribe.acknowledged' &&
          JSON.stringify(it.detail).includes('in/#'),
      )
    await until('the client is subscribed', isSubscribed)
    return remote
  }

  test('an output enters the queue of every connector but that of its input', async () => {
    const tenant = await tenantWith([COPY])
    const [a, b] = [await bridge(tenant, 'a'), await bridge(tenant, 'b')]
    const send = (to: Tenant, topic: string) => rig.broker.publish(topic, 'same', { tenant: to.name, qos: 1 })
    for (const [i, remote] of [a, b].entries()) {
      await send(remote, 'in/x')
      await until(() => expect(tenant.countOf('in/x')).toBe(i + 1))
    }
    // A connector keeps the order of one topic, so this message arrives after the outputs.
    await rig.broker.publish('out/in/x', 'end', { tenant: tenant.name, qos: 1 })
    for (const remote of [a, b]) {
      const outputs = () => remote.received.filter(({ topic }) => topic === 'out/in/x').map(({ payload }) => payload)
      await until(() => expect(outputs()).toEqual(['same', 'end']))
    }
  })
})

test('a rewrite that is cached with its topic is counted, meets no earlier rule, and follows a change', async () => {
  const early = { name: 'early', filter: 'new/#', drop: true }
  const moves = (to: string) => [early, { name: 'move', filter: 'old/+', set: { topic: to } }]
  const tenant = await tenantWith(moves('new/{topic[1]}'))
  const client = await connect(tenant)
  for (const qos of [0, 1, 2] as const) await client.publish('old/a', `${qos}`, { qos })
  await client.publish('old/a', 'kept', { qos: 1, retain: true })
  expect(await retained(tenant)).toEqual(['new/a kept'])
  expect(await tenant.api('GET', '/rules/move')).toMatchObject({ counters: { matched: 4, changed: 4 } })
  await tenant.setRules(...moves('by/{clientId}'))
  await client.publish('old/a', 'first', { qos: 1 })
  await (await connect(tenant, { clientId: 'd' })).publish('old/a', 'second', { qos: 1 })
  expect(await seen(tenant)).toEqual(['new/a 0', 'new/a 1', 'new/a 2', 'new/a kept', 'by/c first', 'by/d second'])
})
