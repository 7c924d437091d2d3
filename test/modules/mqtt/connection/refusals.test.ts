import { afterEach, describe, expect, test, vi } from 'vitest'
import { PROBLEMS } from '../../../../src/api/problems.ts'
import { BrokerError, ERRORS, type ErrorCode } from '../../../../src/base/errors.ts'
import type { ProtocolVersion } from '../../../../src/mqtt/codec/index.ts'
import type { Permissions } from '../../../../src/plugin/index.ts'
import { fewerInCi } from '../../../suite/long.ts'
import { identityOf, messageOf, subscriptionOf, willOf } from '../session/values.ts'
import { type Client, Harness } from './harness.ts'

// What a client sees for each kind of failed request. A temporary failure must never look like success or like a final refusal.

const CODES = Object.keys(ERRORS) as ErrorCode[]
const TEMPORARY = CODES.filter((code) => ERRORS[code].temporary)
const VERSIONS: readonly ProtocolVersion[] = [3, 4, 5]
/** Longer than the pause before any retry or close. */
const WAIT_SECONDS = 6

afterEach(() => vi.restoreAllMocks())

function persistent(version: ProtocolVersion) {
  return { version, clientId: 'p', cleanStart: false, properties: version === 5 ? { sessionExpiryInterval: 60 } : {} }
}

function sendSubscribe(client: Client, filter = 'a'): void {
  const subscriptions = [subscriptionOf(filter, { qos: 1 })]
  client.send({ type: 'subscribe', packetId: client.nextId(), subscriptions, properties: {} })
}

function failRoutes(harness: Harness, error: Error): void {
  vi.spyOn(harness.dist, 'change').mockRejectedValue(error)
  vi.spyOn(harness.dist, 'changeWith').mockImplementation((_change, done) => queueMicrotask(() => done(error)))
}

/** The packets that arrive from now on, with their reason codes, and whether the connection ends. */
async function outcomeOf(harness: Harness, client: Client): Promise<string> {
  for (let second = 0; second < WAIT_SECONDS && !client.closed; second++) {
    await harness.settle(5)
    await harness.run(1_000)
  }
  await harness.settle(5)
  const packets = client.arrived().map((packet) => {
    const code = 'reasonCodes' in packet ? packet.reasonCodes[0] : 'reasonCode' in packet ? packet.reasonCode : 0
    return `${packet.type} ${(code ?? 0).toString(16)}`
  })
  return [...packets, ...(client.closed ? ['close'] : [])].join(', ')
}

type Request = (harness: Harness, version: ProtocolVersion, error: BrokerError) => Promise<Client>

/** Each request, made to fail with the error, and what an MQTT 5 client may see. A 3.x client sees only the close. */
const REQUESTS: Record<string, [mqtt5: RegExp, request: Request]> = {
  CONNECT: [
    /^connack (88|80), close$/,
    async (harness, version, error) => {
      harness.inbox.attachError = error
      return harness.begin(persistent(version))
    },
  ],
  'SUBSCRIBE of a clean session': [
    /^disconnect 8[9b], close$/,
    async (harness, version, error) => {
      const client = await harness.connect({ version })
      failRoutes(harness, error)
      sendSubscribe(client)
      return client
    },
  ],
  'SUBSCRIBE whose filter cannot be stored': [
    /^disconnect 8[9b], close$/,
    async (harness, version, error) => {
      const client = await harness.connect(persistent(version))
      vi.spyOn(harness.inbox, 'subscribe').mockRejectedValue(error)
      sendSubscribe(client)
      return client
    },
  ],
  'SUBSCRIBE whose route cannot be stored': [
    /^disconnect 8[9b], close$/,
    async (harness, version, error) => {
      const client = await harness.connect(persistent(version))
      failRoutes(harness, error)
      sendSubscribe(client)
      return client
    },
  ],
  UNSUBSCRIBE: [
    /^disconnect 8[9b], close$/,
    async (harness, version, error) => {
      const client = await harness.subscriber('a', 1, persistent(version))
      vi.spyOn(harness.inbox, 'unsubscribe').mockRejectedValue(error)
      client.send({ type: 'unsubscribe', packetId: client.nextId(), filters: ['a'], properties: {} })
      return client
    },
  ],
  'PUBLISH at QoS 1': [
    /^puback (83|97)$/,
    async (harness, version, error) => {
      const client = await harness.connect({ version })
      harness.retain.setError = error
      client.publish('a', 'x', { qos: 1, retain: true })
      return client
    },
  ],
  'PUBLISH at QoS 2': [
    /^pubrec (83|97)$/,
    async (harness, version, error) => {
      const client = await harness.connect({ version })
      harness.retain.setError = error
      client.publish('a', 'x', { qos: 2, retain: true })
      return client
    },
  ],
  PUBREL: [
    /^disconnect 8[9b], close$/,
    async (harness, version, error) => {
      const client = await harness.connect(persistent(version))
      vi.spyOn(harness.inbox, 'release').mockRejectedValue(error)
      client.ack('pubrel', 1)
      return client
    },
  ],
}

test('only errors that the request itself causes are permanent', () => {
  expect(CODES.filter((code) => !TEMPORARY.includes(code))).toEqual([
    'CONFLICT',
    'NOT_FOUND',
    'QUOTA_EXCEEDED',
    'NOT_AUTHORIZED',
    'INVALID_ARGUMENT',
    'CONFIG_INVALID',
  ])
})

describe.each(Object.entries(REQUESTS))('a temporary failure of %s', (_name, [mqtt5, request]) => {
  test.each(VERSIONS)('makes a client of version %i retry', async (version) => {
    for (const code of version === 3 ? fewerInCi(TEMPORARY) : TEMPORARY) {
      const harness = await new Harness().start()
      const client = await request(harness, version, new BrokerError(code, 'injected'))
      expect(await outcomeOf(harness, client), code).toMatch(version === 5 ? mqtt5 : /^close$/)
    }
  })
})

test('HTTP reports a temporary failure as 5xx, or as 409 if a range changed under an operator command', () => {
  const below500 = TEMPORARY.filter((code) => PROBLEMS[code].status < 500)
  expect(below500.map((code) => [code, PROBLEMS[code].status])).toEqual([
    ['NOT_LEADER', 409],
    ['EPOCH_MISMATCH', 409],
  ])
})

describe.each(VERSIONS)('with a client of version %i', (version) => {
  const closed = version === 5 ? 'disconnect 89, close' : 'close'

  /** A broker whose authorizer allows everything until `decide` is replaced. The client id is not the user name. */
  async function withAuthorizer() {
    const authorizer = { user: 'first', decide: async (): Promise<boolean> => true }
    const decide = () => authorizer.decide()
    const permissions: Permissions = { all: false, publish: decide, subscribe: decide, receive: () => true }
    const authenticate = () =>
      ({ result: 'accepted', identity: identityOf({ user: authorizer.user, permissions }) }) as const
    return { authorizer, harness: await new Harness({ auth: { authenticate } }).start() }
  }

  const down = () => Promise.reject(new Error('connection refused'))

  test('an unavailable authorizer neither acknowledges nor denies', async () => {
    const { harness, authorizer } = await withAuthorizer()
    authorizer.decide = down
    const [subscriber, qos0, qos1, qos2] = [
      await harness.connect({ version }),
      await harness.connect({ version }),
      await harness.connect({ version }),
      await harness.connect({ version }),
    ]
    sendSubscribe(subscriber)
    qos0.publish('a')
    qos1.publish('a', 'x', { qos: 1 })
    qos2.publish('a', 'x', { qos: 2 })
    const withWill = harness.begin({ version, will: willOf() })
    for (const client of [subscriber, qos1, qos2]) expect(await outcomeOf(harness, client)).toBe(closed)
    expect(await outcomeOf(harness, withWill)).toBe(version === 5 ? 'connack 88, close' : 'close')
    expect(await outcomeOf(harness, qos0)).toBe('')
    expect(harness.eventsOf('publish.denied')).toEqual([])
  })

  test('an unavailable authorizer does not delete the session of another user', async () => {
    const { harness, authorizer } = await withAuthorizer()
    const first = await harness.subscriber('a', 1, persistent(version))
    first.transport.close()
    authorizer.user = 'second'
    authorizer.decide = down
    expect(await outcomeOf(harness, harness.begin(persistent(version)))).toBe(
      version === 5 ? 'connack 88, close' : 'close',
    )
    expect([...harness.inbox.sessions.get('default/p')!.subscriptions.keys()]).toEqual(['a'])
  })

  test('a denied filter gets a SUBACK, and the connection stays open', async () => {
    const { harness, authorizer } = await withAuthorizer()
    authorizer.decide = async () => false
    const client = await harness.connect({ version })
    sendSubscribe(client)
    expect(await outcomeOf(harness, client)).toBe(version === 5 ? 'suback 87' : 'suback 80')
  })

  test('an exceeded subscribe rate does not look permanent', async () => {
    const harness = await new Harness({ settings: { transientSubscribesPerSecondMax: 1 } }).start()
    harness.quotas.start()
    const client = await harness.connect({ version })
    const subscriptions = ['a', 'b', 'c', 'd', 'e'].map((filter) => subscriptionOf(filter))
    client.send({ type: 'subscribe', packetId: 1, subscriptions, properties: {} })
    await harness.run(1)
    await client.expect('suback')
    sendSubscribe(client)
    expect(await outcomeOf(harness, client)).toBe(version === 5 ? 'suback 97' : 'close')
  })

  test('a failed change of options keeps the subscription, waits before the close and is not counted as flapping', async () => {
    const flapping = { enabled: true, disconnectsMax: 1, windowSeconds: 60, banSeconds: 300, clientsMax: 100 }
    const harness = await new Harness({ options: { flapping } }).start()
    ;(await harness.subscriber('a', 0, persistent(version))).send({ type: 'disconnect', reasonCode: 0, properties: {} })
    for (let attempt = 0; attempt < 3; attempt++) {
      const client = await harness.connect(persistent(version))
      await harness.settle()
      failRoutes(harness, new BrokerError('OVERLOADED', 'injected'))
      sendSubscribe(client)
      await harness.settle()
      expect(client.closed).toBe(false)
      expect(await outcomeOf(harness, client)).toBe(closed)
      vi.restoreAllMocks()
    }
    expect([...harness.inbox.sessions.get('default/p')!.subscriptions.keys()]).toEqual(['a'])
    expect(harness.eventsOf('client.banned')).toEqual([])
  })

  test('retained messages that cannot be read are sent later, and live ones are not interrupted', async () => {
    for (const code of version === 3 ? fewerInCi(TEMPORARY) : TEMPORARY) {
      const harness = await new Harness().start()
      harness.retain.topics.set('a/1', messageOf({ topic: 'a/1', payload: 'retained', qos: 1, retain: true }))
      harness.retain.matchError = new BrokerError(code, 'injected')
      const client = await harness.subscriber('a/+', 1, { version })
      client.publish('a/2', 'live')
      expect(await outcomeOf(harness, client), code).toBe('publish 0')
      harness.retain.matchError = null
      expect(await outcomeOf(harness, client), code).toBe('publish 0, publish 0')
      expect(client.payloads()).toEqual(['live', 'retained'])
      expect(harness.eventsOf('retain.failed')).toHaveLength(1)
    }
  })

  test('a retained message that cannot be queued is retried, or the connection is closed if it may be queued', async () => {
    for (const code of version === 3 ? fewerInCi(TEMPORARY) : TEMPORARY) {
      const harness = await new Harness().start()
      harness.retain.topics.set('a', messageOf({ topic: 'a', qos: 1, retain: true }))
      harness.inbox.insertError = new BrokerError(code, 'injected')
      const outcome = await outcomeOf(harness, await harness.subscriber('a', 1, persistent(version)))
      const isRetried = ERRORS[code].retry === 'always'
      expect([outcome.replace('8b', '89'), harness.inbox.inserted.length > 1], code).toEqual([
        isRetried ? '' : closed,
        isRetried,
      ])
      expect(harness.inbox.sessions.get('default/p')!.subscriptions.get('a')!.pending).toBe(true)
    }
  })
})

test.each(['NO_QUORUM', 'OVERLOADED'] as const)(
  'a 3.1.1 publisher that is closed for %s is not banned for flapping',
  async (code) => {
    const flapping = { enabled: true, disconnectsMax: 1, windowSeconds: 60, banSeconds: 300, clientsMax: 100 }
    const harness = await new Harness({ options: { flapping } }).start()
    harness.retain.setError = new BrokerError(code, 'injected')
    for (let attempt = 0; attempt < 3; attempt++) {
      const client = await harness.connect({ version: 4, clientId: 'p' })
      client.publish('a', 'x', { qos: 1, retain: true })
      expect(await outcomeOf(harness, client)).toBe('close')
    }
    expect(harness.eventsOf('client.banned')).toEqual([])
  },
)
