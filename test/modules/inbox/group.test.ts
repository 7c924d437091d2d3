import { describe, expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { QoS } from '../../../src/domain/message.ts'
import { rendezvous } from '../../../src/inbox/groups/store/rendezvous.ts'
import type { FeedOptions, GroupKey, InboxLimits, InsertTarget, SessionHandle } from '../../../src/inbox/index.ts'
import { type Client, LIMITS, message, TENANT, text, World } from './harness.ts'

const GROUP: GroupKey = { tenant: TENANT, group: 'g', filter: 'a/#', ordered: false }
const ORDERED: GroupKey = { ...GROUP, ordered: true }

interface Member {
  owner: SessionHandle
  client: Client
}

class Team {
  readonly world = new World().start()
  readonly group: GroupKey
  readonly limits: InboxLimits
  target: InsertTarget | null = null

  constructor(group: GroupKey = GROUP, limits: Partial<InboxLimits> = {}) {
    this.group = group
    this.limits = { ...LIMITS, ...limits }
  }

  /** The group's shared subscription filter, as clients write it. */
  get filter(): string {
    const { ordered, group, filter } = this.group
    return `${ordered ? '$oshare' : '$share'}/${group}/${filter}`
  }

  async join(name: string, options: Partial<FeedOptions> = {}, qos: QoS = 2): Promise<Member> {
    const owner = await this.world.owner(name, { limits: this.limits })
    const subscription = { qos, noLocal: false, retainAsPublished: false, subscriptionId: 0 }
    await this.world.inbox.subscribe(owner, [{ filter: this.filter, options: subscription, pending: false }])
    const { inbox, incarnation } = await this.world.inbox.joinGroup(this.group, owner, subscription, this.limits)
    this.target = { inbox, incarnation, qos: 2, retain: true, subscriptionIds: [] }
    const client = this.world.openGroup(this.group, owner, options)
    await this.world.settle()
    return { owner, client }
  }

  async put(payload: string, qos: QoS = 1, publisher = 'p') {
    const result = await this.world.insert(message(payload, { qos, publisher }), [{ ...this.target!, qos }])
    await this.world.settle()
    return result[0]
  }
}

function ownerOf(publisher: string, members: readonly string[]): string {
  return rendezvous(
    publisher,
    members.map((inbox) => ({ inbox })),
  ).inbox
}

/** Returns a publisher whose messages hash to that member. */
function publisherOf(member: string, members: readonly string[]): string {
  for (let i = 0; ; i++) if (ownerOf(`p${i}`, members) === member) return `p${i}`
}

const payloads = ({ client }: Member) => client.got.map(({ message }) => text(message))

describe('a group', () => {
  test('enforces the member limit of its tenant', async () => {
    const { world, group } = new Team()
    const limits = { ...LIMITS, groupMembersMax: 2 }
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    const owners = [await world.owner('a', { limits }), await world.owner('b', { limits })]
    for (const owner of owners) await world.inbox.joinGroup(group, owner, options, limits)
    const late = await world.owner('c', { limits })
    await expect(world.inbox.joinGroup(group, late, options, limits)).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
    // An existing member can still change its subscription, or leave to free a place.
    await world.inbox.joinGroup(group, owners[0]!, options, limits)
    await world.inbox.leaveGroup(group, owners[0]!)
    await world.inbox.joinGroup(group, late, options, limits)
  })

  test('exists from the first join until the last member leaves', async () => {
    const { world, ...team } = new Team()
    const [a, b] = [await world.owner('a'), await world.owner('b')]
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    const first = await world.inbox.joinGroup(team.group, a, options, LIMITS)
    expect(first.created).toBe(true)
    expect(await world.inbox.joinGroup(team.group, b, options, LIMITS)).toEqual({ ...first, created: false })
    expect(await world.inbox.leaveGroup(team.group, a)).toEqual({ ended: null })
    expect(await world.inbox.leaveGroup(team.group, a)).toEqual({ ended: null })
    // No member is online, so the message is queued.
    const target = {
      inbox: first.inbox,
      incarnation: first.incarnation,
      qos: 1,
      retain: false,
      subscriptionIds: [],
    } as const
    expect(await world.insert('m', [target])).toEqual(['ok'])
    expect(world.inbox.stats().queuedMessages).toBe(1)
    const keys = world.keys
    expect(await world.inbox.leaveGroup(team.group, b)).toEqual({
      ended: { inbox: first.inbox, incarnation: first.incarnation },
    })
    expect(world.keys).toBe(keys - 3) // queue state, group, entry
    expect(world.inbox.stats().queuedMessages).toBe(0)
    expect(await world.insert('m', [target])).toEqual(['absent'])
    expect((await world.inbox.joinGroup(team.group, a, options, LIMITS)).incarnation).toBeGreaterThan(first.incarnation)
  })

  test('a late leave of an older session does not remove a newer one', async () => {
    const team = new Team()
    const old = await team.join('a')
    const renewed = await team.world.owner('a', { cleanStart: true })
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    await team.world.inbox.joinGroup(GROUP, renewed, options, LIMITS)
    expect(await team.world.inbox.leaveGroup(GROUP, old.owner, old.owner.incarnation)).toEqual({ ended: null })
    expect(await team.put('m')).toBe('ok')
  })

  test('assigns each entry to one member, round robin, within its credit and with its subscription options', async () => {
    const team = new Team()
    const a = await team.join('a', { credit: 2 })
    const b = await team.join('b', { credit: 3 }, 1)
    for (let i = 1; i <= 7; i++) await team.put(`${i}`, 2)
    expect(payloads(a)).toEqual(['1', '3'])
    expect(payloads(b)).toEqual(['2', '4', '5'])
    expect(a.client.got[0]).toMatchObject({ qos: 2, packetId: 0, dup: false, retain: false })
    expect(b.client.got[0]).toMatchObject({ qos: 1 })
    b.client.feed.acknowledge(2)
    await team.world.settle()
    expect(payloads(b)).toEqual(['2', '4', '5', '6'])
    for (const { sequence } of [...a.client.got]) a.client.feed.acknowledge(sequence)
    for (const { sequence } of [...b.client.got]) b.client.feed.acknowledge(sequence)
    await team.world.advance(100)
    for (const { sequence } of [...a.client.got, ...b.client.got]) {
      a.client.feed.acknowledge(sequence)
      b.client.feed.acknowledge(sequence)
    }
    await team.world.advance(100)
    expect([...payloads(a), ...payloads(b)].sort()).toEqual(['1', '2', '3', '4', '5', '6', '7'])
    expect(team.world.inbox.stats()).toMatchObject({ queuedMessages: 0, queuedBytes: 0 })
  })

  test('gives the entries of a departed member to the others, ahead of newer ones', async () => {
    const team = new Team()
    const a = await team.join('a', { credit: 3 })
    for (let i = 1; i <= 5; i++) await team.put(`${i}`)
    expect(payloads(a)).toEqual(['1', '2', '3'])
    a.client.feed.acknowledge(2)
    await team.world.detach(a.owner)
    await team.put('6')
    const b = await team.join('b')
    expect(payloads(b)).toEqual(['1', '3', '4', '5', '6'])
    const again = await team.join('a')
    expect(payloads(again)).toEqual([])
  })

  test('delivers messages published after a member has left, even if its close is committed late', async () => {
    const team = new Team()
    const a = await team.join('a')
    const b = await team.join('b')
    team.world.failNext('member-close')
    await team.world.detach(a.owner)
    await team.put('1')
    await team.put('2')
    await team.world.advance(500)
    expect(payloads(b).toSorted()).toEqual(['1', '2'])
  })

  test('a connection that has rejoined stays a member when its earlier close is retried', async () => {
    const team = new Team()
    const a = await team.join('a')
    team.world.failNext('member-close')
    a.client.feed.close()
    const again = team.world.openGroup(GROUP, a.owner)
    await team.world.advance(500)
    await team.put('1')
    expect(again.seen).toEqual(['1'])
  })

  test.each(['while offline', 'while connected'])(
    'a member whose session has ended is removed, although the responsible node crashed: %s',
    async (how) => {
      const team = new Team()
      const a = await team.join('a')
      if (how === 'while offline') await team.world.detach(a.owner)
      // The harness does not remove the member itself.
      await team.world.inbox.remove(a.owner)
      await team.put('1')
      const b = await team.join('b')
      for (const payload of ['2', '3']) await team.put(payload)
      await team.world.advance(300_000)
      expect(payloads(b).toSorted()).toEqual(['1', '2', '3'])
      // Removing the last member ends the group.
      await team.world.inbox.remove(b.owner)
      await team.world.advance(300_000)
      expect(await team.put('4')).toBe('absent')
    },
  )

  test('a member that has unsubscribed is removed although its node crashed, and an offline member stays', async () => {
    const team = new Team()
    const [gone, offline] = [await team.join('a'), await team.join('b')]
    await team.world.inbox.unsubscribe(gone.owner, [team.filter])
    for (const { owner } of [gone, offline]) await team.world.detach(owner)
    await team.world.advance(300_000)
    expect(await team.put('1')).toBe('ok')
    await team.world.inbox.leaveGroup(GROUP, offline.owner)
    expect(await team.put('2')).toBe('absent')
    // Undelivered messages are counted.
    expect(team.world.drops).toEqual([`${team.target!.inbox} session-ended 1`])
  })

  test('a member that was taken over receives its entries again', async () => {
    const team = new Team()
    const a = await team.join('a')
    await team.put('1')
    const again = await team.join('a')
    expect(payloads(again)).toEqual(['1'])
    expect(a.client.lostBy).toBe('taken-over')
    a.client.feed.acknowledge(1)
    await team.world.advance(100)
    expect(team.world.inbox.stats().queuedMessages).toBe(1)
  })

  test('a takeover ends the feed, whether or not the new owner opens one', async () => {
    const team = new Team()
    const a = await team.join('a')
    await team.world.owner('a')
    await team.world.settle()
    expect(a.client.lostBy).toBe('taken-over')
  })

  test('pending acknowledgements are applied before the member leaves', async () => {
    const team = new Team()
    const a = await team.join('a')
    await team.put('1')
    await team.put('2')
    a.client.feed.acknowledge(1)
    await team.world.detach(a.owner)
    expect(payloads(await team.join('b'))).toEqual(['2'])
  })

  test('a member that returns with less credit is assigned no more than that', async () => {
    const team = new Team()
    await team.join('a', { credit: 5 })
    for (let i = 1; i <= 5; i++) await team.put(`${i}`)
    const again = await team.join('a', { credit: 2 })
    expect(payloads(again)).toEqual(['1', '2'])
  })

  test('QoS 2 after PUBREC waits for the same member, with its packet id', async () => {
    const team = new Team()
    const a = await team.join('a')
    const b = await team.join('b')
    await team.put('1', 2)
    await team.put('2', 2)
    await team.put('3', 2)
    team.world.failNext('member-bind')
    const done = new Promise((resolve) => a.client.feed.received(1, 40_000, resolve))
    await team.world.advance(500)
    expect(await done).toBeNull()
    await team.world.detach(a.owner)
    await team.world.settle()
    expect(payloads(b)).toEqual(['2', '3'])
    const again = await team.join('a')
    expect(again.client.got).toEqual([
      expect.objectContaining({ sequence: 1, packetId: 40_000, released: true, message: null, qos: 2 }),
    ])
    again.client.feed.acknowledge(1)
    await team.world.advance(100)
    expect(team.world.inbox.stats().queuedMessages).toBe(2)
  })

  test('with packet ids from the MQTT layer, QoS 2 is bound before it is sent and goes to no other member', async () => {
    const team = new Team()
    const free: number[] = []
    let next = 50_000
    const packetIds = { take: () => next++, free: (id: number) => void free.push(id) }
    const a = await team.join('a', { packetIds })
    const b = await team.join('b', { credit: 1 })
    await team.put('1', 2)
    await team.put('2', 2)
    await team.put('3', 2)
    expect(a.client.got.map(({ packetId }) => packetId)).toEqual([50_000, 50_001])
    await team.world.detach(a.owner)
    await team.world.settle()
    expect(payloads(b)).toEqual(['2'])
    const again = await team.join('a', { packetIds })
    expect(again.client.got.map(({ packetId, dup, message }) => [packetId, dup, text(message)])).toEqual([
      [50_000, true, '1'],
      [50_001, true, '3'],
    ])
    // The session ends, so no other member receives them [MQTT-4.8.2-5].
    await team.world.inbox.leaveGroup(GROUP, again.owner)
    await team.world.settle()
    expect(payloads(b)).toEqual(['2'])
    expect(team.world.inbox.stats().queuedMessages).toBe(1)
  })

  test('a member that reopens its feed keeps its entries and receives no duplicates', async () => {
    const team = new Team()
    const free: number[] = []
    const packetIds = { take: () => 50_000, free: (id: number) => void free.push(id) }
    const a = await team.join('a', { packetIds })
    await team.put('1', 2)
    await team.put('2', 1)
    const again = team.world.openGroup(GROUP, a.owner, { packetIds })
    expect(again.feed).toBe(a.client.feed)
    await team.world.settle()
    for (const { sequence } of [...a.client.got]) again.feed.acknowledge(sequence)
    await team.world.advance(100)
    await team.put('3')
    expect([payloads(a), again.seen]).toEqual([['1', '2', '3'], []])
    expect(free).toEqual([50_000])
  })

  test('a packet id whose commit has an unknown outcome is retried before later ones, and is not reused', async () => {
    const team = new Team()
    const free: number[] = []
    let next = 50_000
    const packetIds = { take: () => next++, free: (id: number) => void free.push(id) }
    const a = await team.join('a', { packetIds })
    const { ranges } = team.world
    const mutateWith = ranges.mutateWith.bind(ranges)
    let doubts = 2
    ranges.mutateWith = (key, command, done, ...more) => {
      const isDoubtful = command.type === 'member-bind' && doubts-- > 0
      const unknownOutcome: typeof done = (_error, _response, tag) =>
        done(new BrokerError('UNAVAILABLE', 'Broken'), null, tag)
      mutateWith(key, command, isDoubtful ? unknownOutcome : done, ...more)
    }
    for (const payload of ['1', '2', '3']) await team.put(payload, 2)
    expect(payloads(a)).toEqual([])
    for (let tries = 0; tries < 2; tries++) {
      await team.world.advance(500)
      await team.world.settle()
    }
    expect(a.client.got.map(({ packetId, dup, message }) => [packetId, dup, text(message)])).toEqual([
      [50_000, false, '1'],
      [50_001, false, '2'],
      [50_002, false, '3'],
    ])
    expect(free).toEqual([])
  })

  test('a packet id is in use until its trim is committed', async () => {
    const team = new Team()
    const free: number[] = []
    const a = await team.join('a', { packetIds: { take: () => 50_000, free: (id) => void free.push(id) } })
    await team.put('1', 2)
    a.client.feed.acknowledge(1)
    await team.world.settle()
    expect(free).toEqual([])
    await team.world.advance(100)
    expect(free).toEqual([50_000])
  })

  test('no packet id is allocated until every group of the session has resumed its deliveries', async () => {
    const world = new World().start()
    const groups = ['one', 'two'].map((group): GroupKey => ({ ...GROUP, group }))
    const events: string[] = []
    const packetIds = { take: () => 50_000 + events.push('take'), free: () => {} }
    const connect = async () => {
      const owner = await world.owner('a')
      const options = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
      const joined = await Promise.all(groups.map((group) => world.inbox.joinGroup(group, owner, options, LIMITS)))
      const clients = groups.map((group) => world.openGroup(group, owner, { packetIds }))
      clients.forEach((client, at) => {
        client.entries = (entries) => void events.push(...entries.map(({ dup }) => `${at} ${dup ? 'owed' : 'new'}`))
      })
      const targets = joined.map(({ inbox, incarnation }) => ({
        ...({ inbox, incarnation, qos: 2, retain: false, standing: false, subscriptionIds: [] } as const),
      }))
      return { owner, targets }
    }
    const { owner, targets } = await connect()
    await world.settle()
    await world.insert('1', [targets[1]!], 2)
    await world.settle()
    await world.detach(owner)
    await world.insert('2', [targets[0]!], 2)
    expect(events).toEqual(['take', '1 new'])
    events.length = 0
    await connect()
    await world.settle()
    expect(events).toEqual(['1 owed', 'take', '0 new'])
  })

  test('the feed of a non-member is closed, and does not block the other groups of the session', async () => {
    const team = new Team()
    const packetIds = { take: () => 50_000, free: () => {} }
    const a = await team.join('a', { packetIds })
    let reported = 0
    const absent = () => void reported++
    team.world.openGroup({ ...GROUP, group: 'other' }, a.owner, { packetIds, absent })
    await team.world.settle()
    expect(reported).toBe(1)
    await team.put('1', 2)
    expect(payloads(a)).toEqual(['1'])
  })

  test('QoS 2 deliveries in flight are completed when a member leaves [MQTT-3.10.4-3], and their ids are freed', async () => {
    const team = new Team()
    const free: number[] = []
    let next = 50_000
    const a = await team.join('a', { packetIds: { take: () => next++, free: (id) => void free.push(id) } })
    for (const payload of ['1', '2', '3']) await team.put(payload, 2)
    const { feed } = a.client
    feed.acknowledge(1)
    feed.close()
    await team.world.inbox.leaveGroup(GROUP, a.owner)
    expect(await new Promise((resolve) => feed.received(2, 50_001, resolve))).toBeNull()
    feed.acknowledge(2)
    feed.acknowledge(3)
    await team.world.settle()
    expect(free.sort()).toEqual([50_000, 50_001, 50_002])
  })

  test('QoS 0 goes to a connected member or is dropped', async () => {
    const team = new Team()
    const a = await team.join('a')
    expect(await team.put('1', 0)).toBe('ok')
    expect(payloads(a)).toEqual(['1'])
    await team.world.detach(a.owner)
    expect(await team.put('2', 0)).toBe('dropped')
  })

  test('QoS 1 for a member with a QoS 0 subscription is complete once it is sent', async () => {
    const team = new Team()
    const a = await team.join('a', {}, 0)
    await team.put('1', 1)
    expect(a.client.got).toEqual([expect.objectContaining({ qos: 0 })])
    await team.world.advance(100)
    expect(team.world.inbox.stats().queuedMessages).toBe(0)
  })

  test('a full queue drops its oldest unassigned entry', async () => {
    const team = new Team()
    const limits = { ...LIMITS, messagesMax: 4 }
    const owner = await team.world.attach('a', { limits })
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    const { inbox, incarnation } = await team.world.inbox.joinGroup(GROUP, owner.owner, options, limits)
    team.target = { inbox, incarnation, qos: 1, retain: false, standing: false, subscriptionIds: [] }
    const client = team.world.openGroup(GROUP, owner.owner, { credit: 2 })
    for (let i = 1; i <= 7; i++) await team.put(`${i}`)
    client.auto = true
    for (const { sequence } of [...client.got]) client.feed.acknowledge(sequence)
    await team.world.advance(100)
    await team.world.advance(100)
    expect(client.seen).toEqual(['1', '2', '6', '7'])
  })
})

describe.each([false, true])('a full queue, ordered %s', (ordered) => {
  test('drops the oldest entries, including those that a member has returned', async () => {
    const team = new Team({ ...GROUP, ordered }, { messagesMax: 20 })
    const { owner } = await team.join('a', { credit: 5 })
    for (let i = 1; i <= 20; i++) await team.put(`${i}`)
    await team.world.detach(owner)
    for (let i = 21; i <= 30; i++) expect(await team.put(`${i}`)).toBe('ok')
    const again = await team.join('a', { credit: 100 })
    again.client.auto = true
    for (const { sequence } of [...again.client.got]) again.client.feed.acknowledge(sequence)
    for (let i = 0; i < 5; i++) await team.world.advance(100)
    expect(payloads(again)).toEqual(Array.from({ length: 20 }, (_, i) => `${i + 11}`))
    expect(team.world.inbox.stats()).toMatchObject({ queuedMessages: 0, queuedBytes: 0, drops: 10 })
  })
})

test('a group uses the most recent limits, and shrinks to them gradually', async () => {
  const team = new Team(GROUP, { messagesMax: 5_000 })
  const { owner } = await team.join('a')
  await team.world.detach(owner)
  const target = { ...team.target!, qos: 1 } as const
  await Promise.all(Array.from({ length: 3_000 }, (_, i) => team.world.insert(`${i}`, [target])))
  const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  await team.world.inbox.joinGroup(GROUP, owner, options, { ...LIMITS, messagesMax: 100 })
  const left: number[] = []
  for (let i = 0; i < 4; i++) {
    expect(await team.put(`${i}`)).toBe('ok')
    left.push(team.world.inbox.stats().queuedMessages)
  }
  expect(left).toEqual([1_977, 954, 100, 100])
})

describe('an ordered group', () => {
  test('with the drop policy newest drops from the longest backlog, not from other members', async () => {
    const team = new Team(ORDERED, { messagesMax: 20, dropPolicy: 'newest' })
    const [stuck, quick] = [await team.join('a', { credit: 2 }), await team.join('b')]
    quick.client.auto = true
    const [ofStuck, ofQuick] = [publisherOf('a', ['a', 'b']), publisherOf('b', ['a', 'b'])]
    const results: unknown[] = []
    for (let i = 1; i <= 22; i++) results.push(await team.put(`${i}`, 1, ofStuck))
    expect(results).toEqual([...Array.from({ length: 20 }, () => 'ok'), 'dropped', 'dropped'])
    for (let i = 1; i <= 5; i++) expect(await team.put(`${i}`, 1, ofQuick)).toBe('ok')
    expect(payloads(quick)).toEqual(['1', '2', '3', '4', '5'])
    stuck.client.auto = true
    for (const { sequence } of [...stuck.client.got]) stuck.client.feed.acknowledge(sequence)
    for (let i = 0; i < 20; i++) await team.world.advance(100)
    // The oldest messages remain, without a gap.
    expect(payloads(stuck)).toEqual(Array.from({ length: 15 }, (_, i) => `${i + 1}`))
    expect(team.world.inbox.stats()).toMatchObject({ queuedMessages: 0, queuedBytes: 0, drops: 7 })
  })

  test('keeps each publisher with one member, in order, regardless of the credit of others', async () => {
    const team = new Team(ORDERED)
    const members = [
      await team.join('a', { credit: 2 }),
      await team.join('b', { credit: 2 }),
      await team.join('c', { credit: 2 }),
    ]
    for (let i = 0; i < 10; i++) for (let p = 0; p < 9; p++) await team.put(`p${p}-${i}`, 1, `p${p}`)
    for (let round = 0; round < 100; round++) {
      for (const { client } of members) for (const { sequence } of client.got) client.feed.acknowledge(sequence)
      await team.world.settle()
      if (round % 10 === 0) await team.world.advance(100)
    }
    await team.world.advance(100)
    const seen = members.map(payloads)
    expect(seen.flat()).toHaveLength(90)
    expect(seen.filter((each) => each.length > 0).length).toBeGreaterThan(1)
    for (let p = 0; p < 9; p++) {
      const own = seen
        .map((each) => each.filter((payload) => payload.startsWith(`p${p}-`)))
        .filter((each) => each.length > 0)
      expect(own).toEqual([Array.from({ length: 10 }, (_, i) => `p${p}-${i}`)])
    }
    expect(team.world.inbox.stats().queuedMessages).toBe(0)
  })

  test('keeps the order of a publisher behind a backlog larger than one command processes', async () => {
    const team = new Team(ORDERED)
    const limits = { ...LIMITS, messagesMax: 2_000 }
    const members = await Promise.all(
      ['a', 'b'].map(async (name) => {
        const { owner } = await team.world.attach(name, { limits })
        const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
        const { inbox, incarnation } = await team.world.inbox.joinGroup(ORDERED, owner, options, limits)
        team.target = { inbox, incarnation, qos: 1, retain: false, subscriptionIds: [] }
        return { owner, client: team.world.openGroup(ORDERED, owner, { credit: 1 }) }
      }),
    )
    const acknowledge = async ({ client }: Member) => {
      client.feed.acknowledge(client.got.at(-1)!.sequence)
      await team.world.advance(100)
    }
    // One publisher for each member.
    const [slow, quick] = members.map(({ owner: { inbox } }) => publisherOf(inbox, ['a', 'b']))
    const waiting = Array.from({ length: 1_025 }, (_, i) => message(`${i}`, { publisher: slow! }))
    await Promise.all(waiting.map((each) => team.world.insert(each, [team.target!])))
    for (const payload of ['1', '2', '3']) await team.put(payload, 1, quick)
    await acknowledge(members[1]!)
    await acknowledge(members[0]!)
    for (let i = 0; i < 2; i++) await acknowledge(members[1]!)
    expect(payloads(members[1]!)).toEqual(['1', '2', '3'])
  })

  test('keeps each publisher with one member at QoS 0 too', async () => {
    const team = new Team(ORDERED)
    const members = [await team.join('a'), await team.join('b')]
    const [ofA, ofB] = [publisherOf('a', ['a', 'b']), publisherOf('b', ['a', 'b'])]
    for (const publisher of [ofA, ofB])
      for (const payload of ['1', '2', '3']) await team.put(payload + publisher, 0, publisher)
    expect(members.map(payloads)).toEqual(
      [ofA, ofB].map((publisher) => ['1', '2', '3'].map((each) => each + publisher)),
    )
  })

  test('a backlog follows its publishers, in order, as members join and leave', async () => {
    const team = new Team(ORDERED)
    const members = [await team.join('a', { credit: 1 }), await team.join('b', { credit: 1 })]
    const names = ['a', 'b', 'c']
    // A publisher that hashes to a at first, and to c once c has joined.
    const moving = Array.from({ length: 200 }, (_, i) => `p${i}`).find(
      (publisher) => ownerOf(publisher, ['a', 'b']) === 'a' && ownerOf(publisher, names) === 'c',
    )!
    await team.put('x', 1, publisherOf('a', names))
    for (const payload of ['1', '2', '3']) await team.put(payload, 1, moving)
    const c = await team.join('c', { credit: 2 })
    await team.put('4', 1, moving)
    expect([payloads(members[0]!), payloads(c)]).toEqual([['x'], ['1', '2']])
    await team.world.detach(c.owner)
    const rest: string[] = []
    for (let i = 0; i < 5; i++) {
      rest.push(payloads(members[0]!).at(-1)!)
      members[0]!.client.feed.acknowledge(members[0]!.client.got.at(-1)!.sequence)
      await team.world.advance(100)
    }
    expect(rest).toEqual(['x', '1', '2', '3', '4'])
    expect(team.world.inbox.stats().queuedMessages).toBe(0)
  })

  test.each([false, true])(
    'a member that stops acknowledging fills only its share of the queue, and the others receive theirs, ordered %s',
    async (ordered) => {
      const team = new Team({ ...GROUP, ordered })
      const [stuck, quick] = [await team.join('a', { credit: 10_000 }), await team.join('b', { credit: 10_000 })]
      quick.client.auto = true
      const publishers = [publisherOf('a', ['a', 'b']), publisherOf('b', ['a', 'b'])]
      const sent = Array.from({ length: 3 * LIMITS.messagesMax }, (_, i) => ({
        payload: `${i}`,
        publisher: publishers[i % 2]!,
      }))
      for (let at = 0; at < sent.length; at += 100) {
        const some = sent.slice(at, at + 100)
        const put = some.map(({ payload, publisher }) =>
          team.world.insert(message(payload, { publisher }), [{ ...team.target!, qos: 1 }]),
        )
        expect((await Promise.all(put)).flat()).toEqual(some.map(() => 'ok'))
        await team.world.advance(100)
      }
      expect(stuck.client.got.length).toBeLessThan(LIMITS.messagesMax / 2)
      const ofQuick = sent.filter(({ publisher }) => publisher === publishers[1]).map(({ payload }) => payload)
      if (ordered) expect(payloads(quick)).toEqual(ofQuick)
      else expect(payloads(quick).length + payloads(stuck).length).toBe(sent.length)
    },
  )

  test('a member that stays silent too long loses its share to the others, in order, until it acknowledges', async () => {
    const team = new Team(ORDERED)
    const [a, b] = [await team.join('a', { credit: 2, silenceMs: 60_000 }), await team.join('b', { silenceMs: 60_000 })]
    const publisher = publisherOf('a', ['a', 'b'])
    for (const payload of ['1', '2', '3']) await team.put(payload, 1, publisher)
    await team.world.advance(59_000)
    expect([payloads(a), payloads(b)]).toEqual([['1', '2'], []])
    await team.world.advance(1_000)
    await team.put('4', 1, publisher)
    expect([payloads(a), payloads(b)]).toEqual([
      ['1', '2'],
      ['1', '2', '3', '4'],
    ])
    a.client.feed.acknowledge(1)
    await team.world.advance(100)
    await team.put('5', 1, publisher)
    // The key returns only once the other member has finished its messages.
    expect(payloads(a)).toEqual(['1', '2'])
    for (const { sequence } of b.client.got) b.client.feed.acknowledge(sequence)
    await team.world.advance(100)
    expect([payloads(a), payloads(b)]).toEqual([
      ['1', '2', '5'],
      ['1', '2', '3', '4'],
    ])
    // An occasional acknowledgement is enough to count as active.
    for (const { client } of [a, b]) for (const { sequence } of client.got) client.feed.acknowledge(sequence)
    for (let i = 6; i < 10; i++) {
      await team.put(`${i}`, 1, publisher)
      await team.world.advance(50_000)
      a.client.feed.acknowledge(a.client.got.at(-1)!.sequence)
    }
    await team.world.advance(100)
    expect(payloads(a)).toEqual(['1', '2', '5', '6', '7', '8', '9'])
    expect(a.client.lostBy).toBeNull()
    expect(team.world.inbox.stats().queuedMessages).toBe(0)
  })

  test('a silent member receives no QoS 0 either: those messages go to others or are dropped', async () => {
    const team = new Team(ORDERED)
    const a = await team.join('a', { silenceMs: 1_000 })
    const publisher = publisherOf('a', ['a', 'b'])
    await team.put('1', 1, publisher)
    await team.world.advance(1_000)
    expect(await team.put('2', 0, publisher)).toBe('dropped')
    const b = await team.join('b')
    expect(await team.put('3', 0, publisher)).toBe('ok')
    expect([payloads(a), payloads(b)]).toEqual([['1'], ['1', '3']])
  })

  test.each([false, true])(
    'resumes after the entries that were dropped while no member was online, ordered %s',
    async (ordered) => {
      const team = new Team({ ...GROUP, ordered })
      const { owner } = await team.join('a')
      await team.world.detach(owner)
      const target = { ...team.target!, qos: 1 } as const
      const payloadsAll = Array.from({ length: 3_000 }, (_, i) => `${i}`)
      await Promise.all(payloadsAll.map((payload) => team.world.insert(payload, [target])))
      const again = await team.join('a', { credit: 5 })
      expect(payloads(again)).toEqual(payloadsAll.slice(2_000, 2_005))
    },
  )

  test('a member that leaves moves only its own publishers', async () => {
    const team = new Team(ORDERED)
    const members = [await team.join('a'), await team.join('b'), await team.join('c')]
    for (let p = 0; p < 20; p++) await team.put(`${p}`, 1, `p${p}`)
    const before = members.map(payloads)
    expect(before.every((each) => each.length > 0)).toBe(true)
    await team.world.detach(members[2]!.owner)
    await team.world.settle()
    const after = members.map(payloads)
    for (const at of [0, 1]) expect(after[at]!.slice(0, before[at]!.length)).toEqual(before[at])
    const moved = [...after[0]!.slice(before[0]!.length), ...after[1]!.slice(before[1]!.length)]
    expect(moved.sort()).toEqual([...before[2]!].sort())
  })
})

describe('a group that is listed in orderedGroups', () => {
  const [ofA, ofB] = [publisherOf('a', ['a', 'b']), publisherOf('b', ['a', 'b'])]

  test('keeps its backlog, and assigns returned messages by their publisher', async () => {
    const team = new Team()
    const gone = await team.join('gone')
    for (const [i, publisher] of [ofA, ofB, ofB, ofA].entries()) await team.put(`m${i}`, 1, publisher)
    gone.client.feed.close()
    await team.world.settle()
    await team.join('a', { isListedOrdered: true, credit: 0 })
    const b = await team.join('b', { isListedOrdered: true })
    expect(payloads(b)).toEqual(['m1', 'm2'])
    expect(payloads(await team.join('a', { isListedOrdered: true }))).toEqual(['m0', 'm3'])
  })

  test('becomes ordered at the next acknowledgement if its gate opens after the members joined', async () => {
    const team = new Team()
    const { world, group } = team
    const options = { credit: 4, bytesMax: 1_000_000, isListedOrdered: false }
    const members: Member[] = []
    for (const name of ['a', 'b']) {
      const member = await team.join(name)
      member.client.feed.close()
      await world.settle()
      member.client.feed = world.inbox.openGroup(group, member.owner, options, member.client)
      member.client.auto = true
      members.push(member)
    }
    await world.settle()
    options.isListedOrdered = true
    await team.put('first', 1, ofB)
    await world.advance(1_000)
    for (const member of members) member.client.got.length = 0
    for (const payload of ['m0', 'm1', 'm2']) await team.put(payload, 1, ofB)
    expect(members.map(payloads)).toEqual([[], ['m0', 'm1', 'm2']])
  })

  test("releases a member's backlog to the others when it is no longer listed", async () => {
    const team = new Team()
    await team.join('a', { isListedOrdered: true, credit: 1 })
    const b = await team.join('b', { isListedOrdered: true })
    for (const payload of ['m0', 'm1', 'm2']) await team.put(payload, 1, ofA)
    expect(payloads(b)).toEqual([])
    expect(payloads(await team.join('b'))).toEqual(['m1', 'm2'])
  })
})

describe.each([GROUP, ORDERED])('a message that a member may not receive (ordered: $ordered)', (group) => {
  const denied: Partial<FeedOptions> = { mayReceive: () => false }

  test('reaches an allowed member that connects while it is being passed on', async () => {
    const team = new Team(group)
    const allowed = await team.join('c')
    allowed.client.feed.close()
    const dropped: string[] = []
    await team.join('a', { ...denied, denied: (topic) => dropped.push(topic) })
    const slow = { credit: 1, bytesMax: 1_000_000, ...denied, denied: (topic: string) => dropped.push(topic) }
    await team.join('b', slow)
    const sent = Array.from({ length: 40 }, (_, i) => `m${i}`)
    const inserts = sent.map((payload) =>
      team.world.insert(message(payload, { qos: 1, publisher: payload }), [{ ...team.target!, qos: 1 }]),
    )
    await Promise.all(inserts)
    const returned = team.world.openGroup(group, allowed.owner, { credit: 100 })
    // With its credit of 1, b declines one message per commit.
    for (const _ of sent) await team.world.settle()
    expect(returned.got.map((entry) => text(entry.message)).toSorted()).toEqual(sent.toSorted())
    expect(dropped).toEqual([])
  })

  test('waits for an offline member, also behind 10,000 others', async () => {
    const team = new Team(group, { messagesMax: 20_000, bytesMax: 2 ** 30 })
    const allowed = await team.join('b')
    allowed.client.feed.close()
    const dropped: string[] = []
    await team.join('a', { ...denied, credit: 1_000, denied: (topic) => dropped.push(topic) })
    for (let batch = 0; batch < 21; batch++)
      await Promise.all(Array.from({ length: 500 }, () => team.world.insert('m', [{ ...team.target!, qos: 1 }])))
    await team.world.advance(5_000)
    expect(dropped).toHaveLength(0)
    const returned = team.world.openGroup(group, allowed.owner, { credit: 1_000 })
    returned.auto = true
    for (let i = 0; i < 100 && returned.got.length < 10_500; i++) await team.world.advance(1_000)
    expect(returned.got).toHaveLength(10_500)
  })

  test('is dropped and reported once if no member may', async () => {
    const team = new Team(group)
    const dropped: string[] = []
    for (const name of 'abc') await team.join(name, { ...denied, denied: (topic) => dropped.push(topic) })
    await team.put('x')
    expect(dropped).toHaveLength(1)
    expect(await team.world.inbox.queued({ tenant: TENANT, inbox: team.target!.inbox })).toMatchObject({ messages: 0 })
  })
})

test.each([GROUP, ORDERED])(
  'a deep backlog takes no more reads per message than a short one (ordered: $ordered)',
  async (group) => {
    const readsPerMessage = async (messages: number): Promise<number> => {
      const team = new Team(group, { messagesMax: 20_000, bytesMax: 2 ** 30 })
      const { world } = team
      const members = [await team.join('a'), await team.join('b')]
      for (const { client } of members) client.feed.close()
      await world.settle()
      const sent = Array.from({ length: messages }, (_, i) => message('m', { publisher: `p${i % 20}` }))
      await Promise.all(sent.map((each) => world.insert(each, [{ ...team.target!, qos: 1 }])))
      let reads = 0
      const { get, cursor } = world.engine
      world.engine.get = (...given) => {
        reads++
        return get.apply(world.engine, given)
      }
      world.engine.cursor = (...given) => {
        const opened = cursor.apply(world.engine, given)
        const next = opened.next.bind(opened)
        opened.next = () => ++reads > 0 && next()
        return opened
      }
      const clients = members.map(({ owner }) => world.openGroup(group, owner, { credit: 100 }))
      for (const client of clients) client.auto = true
      const received = () => clients.reduce((sum, { got }) => sum + got.length, 0)
      for (let i = 0; i < 200 && received() < messages; i++) await world.advance(100)
      expect(received()).toBe(messages)
      return reads / messages
    }
    expect(await readsPerMessage(4_000)).toBeLessThan(1.5 * (await readsPerMessage(1_000)))
  },
)
