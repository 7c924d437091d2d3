import { describe, expect, test } from 'vitest'
import type { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type { Dist, MatchedInbox, RouteChange, TopicEntry } from '../../../../src/dist/index.ts'
import type { InboxId, TenantId } from '../../../../src/domain/ids.ts'
import { ReservedTopics } from '../../../../src/events/index.ts'
import { groupInbox } from '../../../../src/inbox/index.ts'
import { LocalTable, type Receiver, Router, type RouterParts, TenantTraffic } from '../../../../src/mqtt/index.ts'
import type { TopicSlot } from '../../../../src/mqtt/routing/lookup/topic-cache.ts'
import { Publication } from '../../../../src/mqtt/routing/publication.ts'
import type { DedupKey } from '../../../../src/mqtt/routing/publish-completion.ts'
import type { SubBrokerDispatcher, TenantSettings } from '../../../../src/plugin/index.ts'
import { SettingsSource, type TenantState } from '../../../../src/tenant/index.ts'
import { ClusterOfOne } from '../../../support/cluster-of-one.ts'
import { realScheduler } from '../../../support/scheduler.ts'
import { FakeInbox, FakeRetain } from '../connection/fake-services.ts'
import { messageOf } from '../session/values.ts'
import { FakeSubscriber } from './fake-subscriber.ts'

const TENANT = 't' as TenantId
const OPTIONS = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const

function inboxOf(name: string, fields: Partial<MatchedInbox> = {}): MatchedInbox {
  const subscriptions = [{ ...OPTIONS, filter: 'x' }]
  const plain = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionIds: [] } as const
  return { inbox: name as InboxId, incarnation: 7, subscriptions, ...plain, ...fields }
}

function setup(
  settings: Partial<TenantSettings> = {},
  rows: Partial<Pick<RouterParts, 'prefixes' | 'receivers'>> = {},
) {
  const changes: RouteChange[] = []
  const weights: [string, number][] = []
  const dist = {
    touch() {},
    addCacheCost: (entry: TopicEntry, bytes: number) => void weights.push([entry.topic, bytes]),
    changeWith: (change: RouteChange, done: (error: null) => void) => {
      changes.push(change)
      done(null)
    },
    match: (tenant: TenantId, topic: string) =>
      entryOf({ tenant, topic, inboxes: topic === 'queued' ? [inboxOf('a')] : [] }),
  }
  const inbox = new FakeInbox()
  const retain = new FakeRetain()
  const table = new LocalTable(dist as unknown as Dist, 'n1', 1)
  const dropped: string[] = []
  const delivered: string[] = []
  let fails = false
  const broker: Pick<SubBrokerDispatcher, 'deliver'> = {
    deliver({ receiver }, done) {
      if (!fails) delivered.push(receiver)
      setImmediate(() => done?.(fails ? new Error('plugin failed') : null))
    },
  }
  const source = new SettingsSource({
    configured: { default: settings },
    plugin: null,
    logger: silentLogger,
    tenantsMax: 2,
  })
  const router = new Router({
    scheduler: realScheduler(),
    ...new ClusterOfOne('n1', systemClock).routing({ table, lease: inbox.lease } as never),
    dist: dist as unknown as Dist,
    inbox,
    retain,
    table,
    node: 'n1',
    clock: systemClock,
    log: silentLogger,
    settings: source,
    traffic: new TenantTraffic(),
    reservedTopics: new ReservedTopics(),
    prefixes: [],
    receivers: [],
    ...rows,
    brokers: new Map([['b', broker]]),
    events: {
      drop: (reason, _tenant, client, topic) => void dropped.push(`${reason} ${client} ${topic}`),
      enabled: () => false,
      report: () => {},
    },
  })
  const failPlugin = () => {
    fails = true
  }
  return { router, source, inbox, retain, table, changes, weights, dropped, delivered, failPlugin }
}

function entryOf(fields: Partial<TopicEntry>): TopicEntry {
  const none = { nodes: [], inboxes: [], unlisted: null, groups: [], plugins: [], connectors: [], streams: [] }
  return { tenant: TENANT, topic: 'x', alive: true, derived: null, ...none, ...fields }
}

const settle = async () => {
  for (let i = 0; i < 4; i++) await new Promise<void>((resolve) => setImmediate(resolve))
}

/** Publishes and records the outcomes that `done` receives. */
function publish(
  { router }: ReturnType<typeof setup>,
  entry: TopicEntry,
  message: ReturnType<typeof messageOf>,
  dedup: DedupKey = null,
): string[] {
  const publication = new Publication()
  publication.fromMessage(message)
  const reported: string[] = []
  void router.pass(
    'client',
    TENANT,
    publication,
    { dedup },
    (error, matched) => reported.push(`${error?.message ?? 'ok'} ${matched}`),
    { entry, prefix: null } as TopicSlot,
  )
  return reported
}

describe('a publish completes', () => {
  test('synchronously if nothing needs to be stored', () => {
    const parts = setup()
    const subscriber = new FakeSubscriber('s')
    parts.table.subscribe(TENANT, 'x', subscriber, OPTIONS, () => {})
    const entry = entryOf({ nodes: [{ node: 'n1', filters: ['x'] }] })
    expect(publish(parts, entry, messageOf({ qos: 1 }))).toEqual(['ok 1'])
    expect(publish(parts, entryOf({}), messageOf({ qos: 1 }))).toEqual(['ok 0'])
    expect(subscriber.delivered).toEqual(['hello q1 []'])
  })

  test('when every inbox, the retained message and the plugin have it', async () => {
    const parts = setup()
    parts.inbox.inserts.shut()
    parts.retain.sets.shut()
    const entry = entryOf({
      inboxes: [inboxOf('a'), inboxOf('b')],
      plugins: [{ broker: 'b', receiver: 'r', filter: 'x', incarnation: 1 }],
    })
    const reported = publish(parts, entry, messageOf({ qos: 1, retain: true }))
    await settle()
    expect([reported, parts.delivered]).toEqual([[], ['r']])
    parts.inbox.inserts.open()
    await settle()
    expect(reported).toEqual([])
    parts.retain.sets.open()
    await settle()
    expect(reported).toEqual(['ok 3'])
    expect(parts.inbox.inserted).toHaveLength(1)
    expect(parts.retain.topics.get('t/1')!.retain).toBe(true)
  })

  test.each([
    ['none', 1],
    ['none', 2],
    ['quorum-sync', 0],
  ] as const)('without waiting with QoS 0 or with durability %s', async (durability, qos) => {
    const parts = setup({ durability })
    parts.inbox.inserts.shut()
    const reported = publish(parts, entryOf({ inboxes: [inboxOf('a')] }), messageOf({ qos, retain: true }))
    expect(reported).toEqual(['ok 1'])
    parts.inbox.insertError = new Error('no quorum')
    parts.inbox.inserts.open()
    await settle()
    expect(reported).toEqual(['ok 1'])
  })

  test('once, with durability quorum-mem, when a quorum has received it', async () => {
    const parts = setup({ durability: 'quorum-mem' })
    parts.inbox.inserts.shut()
    parts.retain.sets.shut()
    const reported = publish(parts, entryOf({ inboxes: [inboxOf('a')] }), messageOf({ qos: 1, retain: true }))
    await settle()
    parts.inbox.inserted[0]!.received!()
    expect(reported).toEqual([])
    parts.retain.lastOptions!.received!()
    expect(reported).toEqual(['ok 1'])
    parts.inbox.insertError = new Error('no quorum')
    parts.inbox.inserts.open()
    await settle()
    expect(reported).toEqual(['ok 1'])
    // The publisher was acknowledged, so the later failure counts as a drop.
    expect(parts.dropped).toEqual(['unavailable p t/1'])
  })

  test('with the error if that comes before a quorum has received it', async () => {
    const parts = setup({ durability: 'quorum-mem' })
    parts.inbox.insertError = new Error('no quorum')
    const reported = publish(parts, entryOf({ inboxes: [inboxOf('a')] }), messageOf({ qos: 1 }))
    await settle()
    expect([reported, parts.dropped]).toEqual([['no quorum 1'], []])
  })

  test('once, with the first error, even while other writes are pending', async () => {
    const parts = setup()
    parts.inbox.insertError = new Error('inbox failed')
    parts.retain.setError = new Error('retain failed')
    parts.inbox.inserts.shut()
    const reported = publish(parts, entryOf({ inboxes: [inboxOf('a')] }), messageOf({ qos: 2, retain: true }))
    await settle()
    expect(reported).toEqual(['retain failed 1'])
    parts.inbox.inserts.open()
    await settle()
    expect(reported).toEqual(['retain failed 1'])
  })

  test('with the error of a plugin', async () => {
    const parts = setup()
    parts.failPlugin()
    const reported = publish(
      parts,
      entryOf({ plugins: [{ broker: 'b', receiver: 'r', filter: 'x', incarnation: 1 }] }),
      messageOf({ qos: 1 }),
    )
    await settle()
    expect(reported).toEqual(['plugin failed 1'])
  })

  test('with a counted drop if its sub-broker is not installed', () => {
    const parts = setup()
    const entry = entryOf({ plugins: [{ broker: 'elsewhere', receiver: 'r', filter: 'x', incarnation: 1 }] })
    expect(publish(parts, entry, messageOf({ qos: 1 }))).toEqual(['ok 0'])
    expect(parts.dropped).toEqual(['unroutable p t/1'])
  })

  test('a will or a message of the API always waits', async () => {
    const parts = setup({ durability: 'none' })
    parts.retain.setError = new Error('retain failed')
    await expect(parts.router.publish('api', TENANT, messageOf({ retain: true }))).rejects.toThrow('retain failed')
    parts.retain.setError = null
    expect(await parts.router.publish('api', TENANT, messageOf({ retain: true }))).toBe(0)
  })
})

describe('inboxes', () => {
  test('get what the subscription asks for', () => {
    const parts = setup()
    const entry = entryOf({
      inboxes: [
        inboxOf('low', { qos: 0 }),
        inboxOf('ids', { subscriptionIds: [4, 5] }),
        inboxOf('kept', { retainAsPublished: true }),
      ],
    })
    publish(parts, entry, messageOf({ qos: 1, retain: true }))
    expect(parts.inbox.inserted[0]!.targets).toMatchObject([
      { inbox: 'low', incarnation: 7, qos: 0, retain: false, subscriptionIds: [] },
      { inbox: 'ids', qos: 1, retain: false, subscriptionIds: [4, 5] },
      { inbox: 'kept', qos: 1, retain: true },
    ])
  })

  test('of the publisher get its message only through subscriptions without No Local', () => {
    const parts = setup()
    const local = { ...OPTIONS, filter: 'x', noLocal: true, subscriptionId: 1 }
    const other = { ...OPTIONS, filter: '+', qos: 1 as const, subscriptionId: 2 }
    const merged = { noLocal: true, subscriptionIds: [1, 2], retainAsPublished: true }
    const entry = entryOf({
      inboxes: [
        inboxOf('p', { ...merged, subscriptions: [local, other] }),
        inboxOf('q', { ...merged, subscriptions: [local, other] }),
      ],
    })
    publish(parts, entry, messageOf({ qos: 2, publisher: 'p' }))
    expect(parts.inbox.inserted[0]!.targets).toMatchObject([
      { inbox: 'p', qos: 1, subscriptionIds: [2] },
      { inbox: 'q', qos: 2, subscriptionIds: [1, 2] },
    ])
    const own = entryOf({ inboxes: [inboxOf('p', { ...merged, subscriptions: [local] })] })
    expect(publish(parts, own, messageOf({ qos: 2, publisher: 'p' }))).toEqual(['ok 0'])
    expect(parts.inbox.inserted).toHaveLength(1)
  })

  test('that are gone lose their routes, by their incarnation', async () => {
    const parts = setup()
    parts.inbox.insertResult = 'absent'
    const subscriptions = [
      { ...OPTIONS, filter: 'x', qos: 1 as const },
      { ...OPTIONS, filter: '+' },
    ]
    publish(parts, entryOf({ inboxes: [inboxOf('gone', { subscriptions })] }), messageOf({ qos: 1 }))
    await settle()
    expect(parts.changes).toEqual([
      { op: 'remove', tenant: TENANT, filter: 'x', receiver: inboxReceiver('gone', 1), incarnation: 7 },
      { op: 'remove', tenant: TENANT, filter: '+', receiver: inboxReceiver('gone', 2), incarnation: 7 },
    ])
  })

  test("of groups that are gone lose the group's route", async () => {
    const parts = setup()
    parts.inbox.insertResult = 'absent'
    const member = { kind: 'inbox', inbox: 'g-inbox' as InboxId, incarnation: 9 } as const
    const other = { kind: 'inbox', inbox: 'other' as InboxId, incarnation: 9 } as const
    const groups = [
      { group: 'g', filter: 'x', ordered: true, members: [member] },
      { group: 'h', filter: 'x', ordered: true, members: [other] },
    ]
    parts.inbox.insertResults = ['absent', 'ok']
    publish(parts, entryOf({ groups }), messageOf({ qos: 1 }))
    await settle()
    const receiver = { kind: 'group', group: 'g', ordered: true, member }
    expect(parts.changes).toEqual([{ op: 'remove', tenant: TENANT, filter: 'x', receiver, incarnation: 9 }])
  })

  test('that are full emit a drop event', async () => {
    const parts = setup()
    parts.inbox.insertResult = 'dropped'
    const reported = publish(parts, entryOf({ inboxes: [inboxOf('full')] }), messageOf({ qos: 1 }))
    await settle()
    expect([reported, parts.dropped, parts.changes]).toEqual([['ok 1'], ['queue-full full t/1'], []])
    const inbox = groupInbox({ tenant: TENANT, group: 'g', filter: 't/+', ordered: true })
    const member = { kind: 'inbox', inbox, incarnation: 9 } as const
    publish(
      parts,
      entryOf({ groups: [{ group: 'g', filter: 't/+', ordered: true, members: [member] }] }),
      messageOf({ qos: 1 }),
    )
    await settle()
    expect(parts.dropped.slice(1)).toEqual(['queue-full $oshare/g/t/+ t/1'])
  })
})

describe('a numbered message', () => {
  const dedup = { publisher: 'p' as InboxId, number: 5, floor: 2, repeated: false }
  const plugins = [{ broker: 'b', receiver: 'r', filter: 'x', incarnation: 1 }]

  test('reaches a plugin once', async () => {
    const parts = setup()
    for (const repeated of [true, false, true])
      publish(parts, entryOf({ plugins }), messageOf({ qos: 2 }), { ...dedup, repeated })
    await settle()
    expect(parts.delivered).toEqual(['r'])
  })

  test('is passed again to a plugin that has failed, and so is not acknowledged', async () => {
    const parts = setup()
    parts.failPlugin()
    for (const repeated of [false, true]) {
      const reported = publish(parts, entryOf({ plugins }), messageOf({ qos: 2 }), { ...dedup, repeated })
      await settle()
      expect(reported).toEqual([expect.stringContaining('plugin failed')])
    }
  })

  test('is remembered, while an ordinary one is not', () => {
    const parts = setup()
    parts.table.subscribe(TENANT, 'x', new FakeSubscriber('s'), OPTIONS, () => {})
    const entry = entryOf({ nodes: [{ node: 'n1', filters: ['x'] }], plugins })
    for (const qos of [0, 1] as const) publish(parts, entry, messageOf({ qos }))
    expect(parts.table.repeats.bytes).toBe(0)
    publish(parts, entry, messageOf({ qos: 2 }), dedup)
    expect(parts.table.repeats.bytes).toBeGreaterThan(0)
  })
})

describe('a shared group', () => {
  const member = { kind: 'inbox', inbox: 'g-inbox' as InboxId, incarnation: 9 } as const
  const node = { kind: 'node', node: 'n1', count: 1 } as const
  const groups = [{ group: 'g', filter: 'x', ordered: false, members: [member, node] }]

  test('gives every message to its inbox, which also serves the clean members', () => {
    const parts = setup()
    const subscriber = new FakeSubscriber('s')
    parts.table.join({ tenant: TENANT, group: 'g', filter: 'x', ordered: false }, subscriber, OPTIONS, () => {})
    publish(parts, entryOf({ groups }), messageOf({ qos: 1 }))
    expect(subscriber.delivered).toEqual([])
    expect(parts.inbox.inserted).toMatchObject([{ targets: [{ inbox: 'g-inbox', incarnation: 9, qos: 1 }] }])
  })

  test('without an inbox gives the message to a member even without capacity', () => {
    const parts = setup()
    const subscriber = new FakeSubscriber('s')
    subscriber.capacity = 0
    parts.table.join({ tenant: TENANT, group: 'g', filter: 'x', ordered: false }, subscriber, OPTIONS, () => {})
    publish(parts, entryOf({ groups: [{ ...groups[0]!, members: [node] }] }), messageOf({ qos: 1 }))
    expect(subscriber.delivered).toEqual(['hello q1 []'])
  })
})

describe('local subscribers', () => {
  test('share one QoS 0 packet per version, unless they need individual encoding', () => {
    const parts = setup()
    const names = ['three', 'four', 'five', 'special', 'publisher']
    const subscribers = names.map((name, i) => new FakeSubscriber(name, ([3, 4] as const)[i] ?? 5))
    const [three, four, five, special, publisher] = subscribers
    for (const each of [three, four, five]) parts.table.subscribe(TENANT, 'x', each!, OPTIONS, () => {})
    for (const each of [special, publisher]) {
      parts.table.subscribe(TENANT, 'x', each!, { ...OPTIONS, noLocal: true, subscriptionId: 3 }, () => {})
    }
    five!.streaming = true
    const entry = entryOf({ nodes: [{ node: 'n1', filters: ['x'] }] })
    const publication = new Publication()
    publication.fromMessage(messageOf({ publisher: 'publisher', timestamp: 12 }))
    parts.router.shortcut(TENANT, publication, parts.router.topics.fanout(entry))
    for (const each of [three, four, five]) expect([each!.plain(), each!.delivered]).toEqual([['hello'], []])
    expect([special!.plain(), special!.delivered]).toEqual([[], ['hello q0 [3]']])
    expect(publisher!.delivered).toEqual([])
    expect(five!.live).toEqual(['t/1 12'])
    expect(parts.router.topics.fanout(entry)).toBe(parts.router.topics.fanout(entry))
  })

  test('get their own messages unless they set No Local', () => {
    const parts = setup()
    const [plain, local] = [new FakeSubscriber('p'), new FakeSubscriber('p')]
    parts.table.subscribe(TENANT, 'x', plain, OPTIONS, () => {})
    parts.table.subscribe(TENANT, 'x', local, { ...OPTIONS, noLocal: true }, () => {})
    publish(parts, entryOf({ nodes: [{ node: 'n1', filters: ['x'] }] }), messageOf({ qos: 1, publisher: 'p' }))
    expect([plain.delivered, local.delivered]).toEqual([['hello q1 []'], []])
  })

  test('have oversized messages dropped with a reason', () => {
    const parts = setup()
    const subscriber = new FakeSubscriber('s')
    subscriber.clientPacketBytesMax = 12
    parts.table.subscribe(TENANT, 'x', subscriber, OPTIONS, () => {})
    const entry = entryOf({ nodes: [{ node: 'n1', filters: ['x'] }] })
    for (const payload of ['1234', '12345']) publish(parts, entry, messageOf({ payload }))
    expect([subscriber.plain(), subscriber.drops]).toEqual([['1234'], ['1 too-large']])
  })
})

test('the memory of a fan-out is charged once to the cache that holds it', () => {
  const parts = setup()
  for (let i = 0; i < 100; i++) parts.table.subscribe(TENANT, '#', new FakeSubscriber(`s${i}`), OPTIONS, () => {})
  const inboxes = Array.from({ length: 100 }, (_, i) => inboxOf(`i${i}`))
  const entry = entryOf({ nodes: [{ node: 'n1', filters: ['#'] }], inboxes })
  for (let i = 0; i < 3; i++) publish(parts, entry, messageOf({ qos: 1 }))
  expect(parts.weights).toEqual([
    ['x', 400 + 100 * 110],
    ['x', 100 * 80],
  ])
})

describe('topics', () => {
  const find = ({ router }: ReturnType<typeof setup>, topic: string) => {
    const buffer = Buffer.from(topic)
    const found = router.topics.find(TENANT, buffer, 0, buffer.length)
    return typeof found === 'number' ? found : found.entry.topic
  }

  test('are found once and remembered', () => {
    const parts = setup()
    const buffer = Buffer.from('a/b')
    const first = parts.router.topics.find(TENANT, buffer, 0, 3)
    expect(parts.router.topics.find(TENANT, buffer, 0, 3)).toBe(first)
  })

  test.each([
    [{}, 'a/b', 'a/b'],
    [{}, 'a/+', 0x81],
    [{}, '#', 0x81],
    [{}, 'a\0', 0x81],
    [{ topicBytesMax: 4 }, 'äa/', 'äa/'],
    [{ topicBytesMax: 4 }, 'ää/', 0x90],
    [{ topicLevelsMax: 2 }, 'a/b', 'a/b'],
    [{ topicLevelsMax: 2 }, 'a/b/', 0x90],
    [{ topicLevelBytesMax: 4 }, 'ää/abcd', 'ää/abcd'],
    [{ topicLevelBytesMax: 4 }, 'a/ääx', 0x90],
    [{ topicLevelBytesMax: 4 }, 'abcde/a', 0x90],
  ] as const)('with settings %j: %s', (settings, topic, expected) => {
    expect(find(setup(settings), topic)).toBe(expected)
  })

  test('that are not UTF-8 are malformed', () => {
    expect(setup().router.topics.find(TENANT, Buffer.from([0x61, 0xff]), 0, 2)).toBe(0x81)
  })
})

function inboxReceiver(name: string, qos: number) {
  return { kind: 'inbox', inbox: name, options: { ...OPTIONS, qos } }
}

describe('a message over the fan-out limits of its tenant', () => {
  const groups = ['g', 'h'].map((group) => ({ group, filter: 'x', ordered: false, members: [] }))
  const entry = () => entryOf({ inboxes: ['a', 'b', 'c'].map((name) => inboxOf(name)), groups })

  test.each([
    [{ queueFanoutMax: 2 }, /fan-out to 3 queues exceeds the tenant setting queueFanoutMax \(2\)/],
    [{ queueFanoutBytesMax: 14 }, /fan-out to 15 queued bytes/],
    [{ groupFanoutMax: 1 }, /fan-out to 2 groups/],
  ])('is not queued, and its publisher gets the error: %j', (settings, reason) => {
    const parts = setup(settings)
    expect(publish(parts, entry(), messageOf({ qos: 1, payload: 'hello' }))).toEqual([expect.stringMatching(reason)])
    expect(publish(parts, entry(), messageOf({ qos: 0 }))).toEqual(['ok 0'])
    expect(parts.inbox.inserted).toEqual([])
    expect(parts.dropped).toEqual(['quota p t/1', 'quota p t/1'])
  })

  test('reaches no subscriber if it is refused, and at QoS 0 reaches all but the queues', () => {
    const parts = setup({ queueFanoutMax: 2 })
    const subscriber = new FakeSubscriber('s')
    parts.table.subscribe(TENANT, 'x', subscriber, OPTIONS, () => {})
    const nodes = [{ node: 'n1', filters: ['x'] }]
    const plugins = [{ broker: 'b', receiver: 'r', filter: 'x', incarnation: 1 }]
    const all = { ...entry(), nodes, plugins }
    const reached = () => [subscriber.plain().length + subscriber.delivered.length, parts.delivered.length]
    expect(publish(parts, all, messageOf({ qos: 1, retain: true }))).toEqual([expect.stringMatching(/3 queues/)])
    expect([reached(), parts.retain.topics.size]).toEqual([[0, 0], 0])
    expect(publish(parts, all, messageOf({ qos: 0 }))).toEqual(['ok 2'])
    expect([reached(), parts.inbox.inserted]).toEqual([[1, 1], []])
  })

  test('is delivered if it is exactly at the limit', async () => {
    const parts = setup({ queueFanoutMax: 3, queueFanoutBytesMax: 15, groupFanoutMax: 2 })
    const reported = publish(parts, entry(), messageOf({ qos: 1, payload: 'hello' }))
    await settle()
    expect(reported).toEqual(['ok 3'])
  })
})

describe('rows', () => {
  test("a topic's cached flag follows the tenant's settings and invalidate()", () => {
    let isDefined = false
    const isOn = (tenant: TenantId): boolean => isDefined || source.of(tenant).presence
    const { router, source } = setup({}, { prefixes: [{ kind: 'reserved', reason: '', matches: () => true, isOn }] })
    const slot = router.topics.find(TENANT, Buffer.from('$x'), 0, 2) as TopicSlot
    const isPlain = () => router.topics.isPlain(slot)
    expect(isPlain()).toBe(true)
    source.set(TENANT, { presence: true })
    expect(isPlain()).toBe(false)

    // The settings of a tenant that is no longer cached change without a notification.
    for (const other of ['u', 'v']) source.of(other as TenantId)
    source.set(TENANT, null)
    expect(isPlain()).toBe(true)

    expect(isPlain()).toBe(true)
    isDefined = true
    expect(isPlain()).toBe(true)
    router.topics.invalidate()
    expect(isPlain()).toBe(false)
  })

  test('a message that is published during a delivery does not replace the one being delivered', async () => {
    const seen: string[] = []
    const rowOf = (deliver: Receiver['deliver']): Receiver => ({ isQueue: false, refusal: () => null, deliver })
    const receivers = [
      rowOf(() => void router.publish('plugin', TENANT, messageOf({ topic: 'event', qos: 0 }))),
      rowOf((_tenant, { topic }) => void seen.push(topic)),
    ]
    const { router }: { router: Router } = setup({}, { receivers })
    await router.publish('api', TENANT, messageOf({ topic: 'queued', qos: 0 }))
    expect(seen).toEqual(['queued'])
  })
})

test.each([
  ['client', 'UNAVAILABLE', 'UNAVAILABLE'],
  ['device', 'NOT_AUTHORIZED', 'NOT_AUTHORIZED'],
  ['api', 'NOT_AUTHORIZED', 'NOT_AUTHORIZED'],
  ['plugin', 'NOT_AUTHORIZED', 'NOT_AUTHORIZED'],
  ['connector', 'routed', 'NOT_AUTHORIZED'],
  ['will', 'routed', 'dropped'],
  ['delayed', 'routed', 'dropped'],
  ['presence', 'routed', 'dropped'],
] as const)('origin %s: %s while its tenant is suspended, %s while it is deleted', async (origin, ...expected) => {
  const { router } = setup()
  const outcomeIn = (state: TenantState) =>
    new Promise((resolve) => {
      router.topics.states.set(TENANT, state)
      void router.pass(origin, TENANT, messageOf({ topic: 'queued', qos: 1 }), {}, (error, matched) =>
        resolve((error as BrokerError | null)?.code ?? (matched > 0 ? 'routed' : 'dropped')),
      )
    })
  expect([await outcomeIn('suspended'), await outcomeIn('deleting')]).toEqual(expected)
  expect(await outcomeIn('active')).toBe('routed')
})
