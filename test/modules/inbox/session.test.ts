import { describe, expect, test } from 'vitest'
import type { InboxId } from '../../../src/domain/ids.ts'
import { type InboxPage, NO_CONNECTION } from '../../../src/inbox/index.ts'
import { code, LIMITS, TENANT, World, will } from './harness.ts'

const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 7 } as const
const plain = (filter: string) => ({ filter, options: OPTIONS, pending: true })

describe('attach', () => {
  test('creates and resumes a session, and keeps its incarnation across resumes', async () => {
    const world = new World().start()
    const first = await world.attach('c')
    expect(first).toMatchObject({ sessionPresent: false, subscriptions: [], ended: null, previous: null })
    await world.inbox.subscribe(first.owner, [plain('a/#'), plain('$share/g/b')])
    world.inbox.confirm(first.owner, ['a/#'])
    await world.detach(first.owner)
    const second = await world.attach('c')
    expect(second.sessionPresent).toBe(true)
    expect(second.owner.incarnation).toBe(first.owner.incarnation)
    expect(second.subscriptions).toEqual([
      { filter: '$share/g/b', options: OPTIONS, pending: true },
      { filter: 'a/#', options: OPTIONS, pending: false },
    ])
    expect(second.groups).toEqual([{ tenant: TENANT, group: 'g', filter: 'b', ordered: false }])
    expect(second.previous).toBeNull()
  })

  test('an attach whose client disconnects while another node holds the session is cancelled', async () => {
    const world = new World().start()
    const first = await world.owner('c', { node: 'n2' })
    const client = new AbortController()
    const waiting = code(world.attach('c', { left: client.signal }))
    setTimeout(() => client.abort(), 10)
    expect(await waiting).toBe('CANCELLED')
    expect(await code(world.attach('c', { left: client.signal }))).toBe('CANCELLED')
    await world.detach(first)
    expect(await world.inbox.head(first)).toMatchObject({ connection: null })
  })

  test('an idle session costs one attach, its subscriptions, and one confirmation for all of them', async () => {
    const world = new World(undefined, []).start()
    const written = () => world.store.ranges()[0]!
    const other = await world.owner('d')
    await world.settle()
    const { commands } = written().taken
    const owner = await world.owner('c')
    world.open(owner)
    await world.settle()
    expect(written().taken.commands).toBe(commands + 1)
    await world.inbox.subscribe(owner, [plain('a'), plain('b')])
    await world.inbox.subscribe(other, [plain('a')])
    const { index } = written()
    world.inbox.confirm(owner, ['a'])
    world.inbox.confirm(owner, ['b'])
    world.inbox.confirm(other, ['a'])
    await world.settle()
    expect(written().index).toBe(index)
    world.clock.advance(100)
    await world.settle()
    expect(written()).toMatchObject({ index: index + 1, taken: { commands: commands + 5 } })
  })

  test('a changed subscription is pending again, despite a delayed confirmation', async () => {
    const world = new World()
    const { owner } = await world.attach('c')
    await world.inbox.subscribe(owner, [plain('a')])
    world.inbox.confirm(owner, ['a'])
    await world.inbox.subscribe(owner, [plain('a')])
    world.clock.advance(100)
    await world.settle()
    await world.detach(owner)
    expect((await world.attach('c')).subscriptions).toEqual([plain('a')])
  })

  test('a clean start ends the old session and returns its filters', async () => {
    const world = new World().start()
    const first = await world.owner('c')
    await world.inbox.subscribe(first, [plain('a')])
    await world.insert('m', [first])
    const second = await world.attach('c', { cleanStart: true })
    expect(second).toMatchObject({ sessionPresent: false, subscriptions: [] })
    expect(second.ended).toEqual({ incarnation: first.incarnation, subscriptions: [plain('a')], groups: [] })
    expect(second.previous).toEqual({ connection: first.connection, node: 'n1' })
    expect(second.owner.incarnation).toBeGreaterThan(first.incarnation)
    const client = world.open(second.owner)
    await world.settle()
    expect(client.seen).toEqual([])
    expect(await world.insert('late', [first])).toEqual(['absent'])
    expect(world.ended).toEqual([])
  })

  test('a session whose expiry has passed is not resumed, whether or not its timer fired', async () => {
    const world = new World()
    const first = await world.owner('c', { expirySeconds: 10 })
    await world.detach(first)
    world.clock.nowMs += 10_000
    const second = await world.attach('c')
    expect(second.sessionPresent).toBe(false)
    expect(second.ended).toMatchObject({ incarnation: first.incarnation })
  })

  test('a repeated attach changes nothing', async () => {
    const world = new World().start()
    const connection = 'n1/x'
    const first = await world.attach('c', { connection, cleanStart: true })
    await world.inbox.subscribe(first.owner, [plain('a')])
    const again = await world.attach('c', { connection, cleanStart: true })
    expect(again.owner).toEqual(first.owner)
    expect(again).toMatchObject({ sessionPresent: false, ended: null })
    expect(again.subscriptions).toHaveLength(1)
  })

  test('names of group inboxes are rejected', async () => {
    expect(await code(new World().attach('\u0001s'))).toBe('INVALID_ARGUMENT')
  })

  test('a new session after a removal within the same millisecond has a higher incarnation', async () => {
    const world = new World()
    let last = 0
    for (let i = 0; i < 5; i++) {
      const owner = await world.owner('c')
      expect(owner.incarnation).toBeGreaterThan(last)
      last = owner.incarnation
      expect(await world.inbox.remove(owner, last)).toBe(true)
    }
  })
})

describe('one owner', () => {
  test('an owner that was taken over gets CONFLICT for every call', async () => {
    const world = new World().start()
    const old = await world.owner('c')
    const client = world.open(old)
    await world.insert('m', [old], 2)
    await world.settle()
    const attached = await world.attach('c')
    expect(attached.previous).toEqual({ connection: old.connection, node: 'n1' })
    await world.settle()
    expect(client.lostBy).toBe('taken-over')
    expect(await code(world.inbox.subscribe(old, [plain('a')]))).toBe('CONFLICT')
    expect(await code(world.inbox.unsubscribe(old, ['a']))).toBe('CONFLICT')
    expect(await code(world.inbox.receive(old, 1))).toBe('CONFLICT')
    expect(await code(world.inbox.release(old, 1))).toBe('CONFLICT')
    expect(await code(world.detach(old))).toBe('CONFLICT')
    const done = await new Promise((resolve) => client.feed.received(1, 1, resolve))
    expect(done).toMatchObject({ code: 'CONFLICT' })
    const stale = world.open(old)
    await world.settle()
    expect(stale.lostBy).toBe('taken-over')
    expect((await world.inbox.head(old))?.connection).toBe(attached.owner.connection)
  })

  test('an owner that has detached gets CONFLICT too', async () => {
    const world = new World().start()
    const owner = await world.owner('c')
    await world.detach(owner)
    expect(await code(world.inbox.subscribe(owner, [plain('a')]))).toBe('CONFLICT')
    expect(await code(world.inbox.receive(owner, 1))).toBe('CONFLICT')
    const client = world.open(owner)
    await world.settle()
    expect(client.lostBy).toBe('taken-over')
  })

  test('detach is idempotent', async () => {
    const world = new World().start()
    const owner = await world.owner('c')
    await world.detach(owner)
    expect(await code(world.detach(owner))).toBe('ok')
    const gone = await world.owner('d', { expirySeconds: 0 })
    await world.detach(gone)
    expect(await code(world.detach(gone))).toBe('ok')
  })
})

describe('a session ends', () => {
  test('on time when it expires, and leaves no data behind', async () => {
    const world = new World().start()
    const owner = await world.owner('c', { expirySeconds: 10 })
    await world.inbox.subscribe(owner, [plain('a'), plain('$oshare/g/b')])
    await world.insert('m', [owner])
    await world.inbox.receive(owner, 1)
    await world.detach(owner)
    await world.advance(9_999)
    expect(await world.inbox.head(owner)).not.toBeNull()
    await world.advance(1)
    expect(await world.inbox.head(owner)).toBeNull()
    const groups = [{ tenant: TENANT, group: 'g', filter: 'b', ordered: true }]
    expect(world.ended).toEqual([{ inbox: 'c', incarnation: owner.incarnation, filters: ['$oshare/g/b', 'a'], groups }])
    expect(world.keys).toBe(0)
    expect(world.inbox.stats()).toMatchObject({ sessions: 0, attached: 0, queuedMessages: 0, queuedBytes: 0 })
  })

  test('at its own expiry time, independently of others', async () => {
    const world = new World(undefined, []).start()
    for (const seconds of [30, 10, 20]) await world.detach(await world.owner(`c${seconds}`, { expirySeconds: seconds }))
    const ended = () => world.ended.map(({ inbox }) => inbox)
    await world.advance(10_000)
    expect(ended()).toEqual(['c10'])
    await world.advance(10_000)
    expect(ended()).toEqual(['c10', 'c20'])
    await world.advance(10_000)
    expect(ended()).toEqual(['c10', 'c20', 'c30'])
  })

  test('with its connection if the expiry is 0, also if DISCONNECT sets that', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { expirySeconds: 0 }))
    await world.detach(await world.owner('d'), { expirySeconds: 0 })
    expect(world.ended.map(({ inbox }) => inbox)).toEqual(['c', 'd'])
    expect((await world.attach('c')).sessionPresent).toBe(false)
    expect((await world.attach('d')).sessionPresent).toBe(false)
  })

  test('never if the expiry is 0xFFFFFFFF', async () => {
    const world = new World().start()
    const owner = await world.owner('c', { expirySeconds: 0xffffffff })
    await world.detach(owner)
    await world.advance(1_000 * 365 * 86_400 * 100)
    expect((await world.attach('c')).sessionPresent).toBe(true)
  })

  test('when it is removed, without firing its will', async () => {
    const world = new World().start()
    const owner = await world.owner('c', { will: will('w') })
    const client = world.open(owner)
    expect(await world.inbox.remove(owner, owner.incarnation - 1)).toBe(false)
    expect(await world.inbox.remove(owner)).toBe(true)
    expect(await world.inbox.remove(owner)).toBe(false)
    await world.settle()
    expect(client.lostBy).toBe('removed')
    expect(world.wills).toEqual([])
  })

  test('not at an expiry that a new connection has cancelled', async () => {
    const world = new World().start()
    await world.detach(await world.owner('c', { expirySeconds: 10 }))
    await world.advance(5_000)
    const timed = world.keys
    const owner = await world.owner('c', { expirySeconds: 10 })
    expect(world.keys).toBe(timed - 1) // its timer was deleted
    await world.advance(20_000)
    expect(await world.inbox.head(owner)).not.toBeNull()
    await world.detach(owner)
    await world.advance(9_000)
    expect(await world.inbox.head(owner)).not.toBeNull()
  })
})

test('subscriptions are limited in number, and reported as new or replaced', async () => {
  const world = new World()
  const owner = await world.owner('c', { limits: { ...LIMITS, filtersMax: 2 } })
  expect(await world.inbox.subscribe(owner, [plain('a'), plain('b'), plain('c'), plain('a')])).toEqual([
    'new',
    'new',
    'quota',
    'replaced',
  ])
  expect(await world.inbox.unsubscribe(owner, ['a', 'c'])).toEqual([true, false])
  expect(await world.inbox.subscribe(owner, [plain('c')])).toEqual(['new'])
})

test('sessions are listed in pages across all ranges, separately for each tenant', async () => {
  const world = new World()
  const names = ['a', 'b', 'h', 'i', 'p', 'q', 'z']
  for (const name of names) await world.owner(name)
  await world.inbox.attach({
    tenant: 'acme2' as typeof TENANT,
    inbox: 'b' as InboxId,
    connection: 'x',
    node: 'n1',
    cleanStart: false,
    expirySeconds: 1,
    will: null,
    client: { user: '', address: '', protocol: 4 },
    limits: LIMITS,
  })
  for (const limit of [1, 2, 3, 7, 100]) {
    const found: string[] = []
    let after: InboxId | null = null
    do {
      const page: Awaited<ReturnType<typeof world.inbox.list>> = await world.inbox.list(
        TENANT,
        after === null ? { limit } : { after, limit },
      )
      expect(page.heads.length).toBeLessThanOrEqual(limit)
      found.push(...page.heads.map(({ inbox }) => inbox))
      after = page.next
    } while (after !== null)
    expect(found).toEqual(names)
  }
})

test('listings can be filtered by prefix or to offline sessions', async () => {
  const world = new World()
  for (const name of ['a', 'dev-1', 'dev-2', 'dev-3', 'dew', 'q']) {
    const owner = await world.owner(name)
    if (name !== 'dev-2') await world.detach(owner)
  }
  const names = async (page: Omit<InboxPage, 'limit'>, limit = 10) => {
    const { heads, next } = await world.inbox.list(TENANT, { ...page, limit })
    return [...heads.map(({ inbox }) => inbox), next]
  }
  expect(await names({ prefix: 'dev-' })).toEqual(['dev-1', 'dev-2', 'dev-3', null])
  expect(await names({ prefix: 'dev-', after: 'dev-2' as InboxId })).toEqual(['dev-3', null])
  expect(await names({ prefix: 'dev-', after: 'a' as InboxId }, 1)).toEqual(['dev-1', 'dev-1'])
  expect(await names({ prefix: 'dev-', after: 'x' as InboxId })).toEqual([null])
  expect(await names({ detached: true })).toEqual(['a', 'dev-1', 'dev-3', 'dew', 'q', null])
  expect(await names({ detached: true, after: 'dev-1' as InboxId }, 1)).toEqual(['dev-3', 'dev-3'])
})

test('the subscriptions of a session can be edited from outside only while it is offline', async () => {
  const world = new World()
  const first = await world.owner('c')
  const offline = { ...first, connection: NO_CONNECTION }
  expect(await code(world.inbox.subscribe(offline, [plain('a')]))).toBe('CONFLICT')
  await world.detach(first)
  expect(await world.inbox.subscribe(offline, [plain('a'), plain('b')])).toEqual(['new', 'new'])
  expect(await world.inbox.unsubscribe(offline, ['b', 'x'])).toEqual([true, false])
  expect(await world.inbox.subscriptions(first)).toEqual([plain('a')])
  expect((await world.attach('c')).subscriptions).toEqual([plain('a')])
  expect(await code(world.inbox.unsubscribe(offline, ['a']))).toBe('CONFLICT')
  expect(await world.inbox.subscriptions({ tenant: TENANT, inbox: 'none' as InboxId })).toEqual([])
})

test('a page of subscriptions follows a filter in UTF-8 order, and ends at its limit', async () => {
  const world = new World()
  const owner = await world.owner('c')
  const filters = ['a', 'a/b', 'b', '\uff21', '\u{1f600}']
  await world.inbox.subscribe(
    owner,
    filters.toReversed().map((filter) => plain(filter)),
  )
  const page = async (after: string, limit: number) => {
    const { subscriptions, hasMore = false } = await world.inbox.subscriptionPage(owner, { after, limit })
    return [subscriptions.map(({ filter }) => filter), hasMore]
  }
  expect(await page('', 5)).toEqual([filters, false])
  expect(await page('a', 2)).toEqual([['a/b', 'b'], true])
  expect(await page('c', 1)).toEqual([['\uff21'], true])
  expect(await page('\u{1f600}', 1)).toEqual([[], false])
})

test('a session is expired early only if it has stayed offline since the given time', async () => {
  const world = new World().start()
  const owner = await world.owner('c', { will: will('gone', 60) })
  const expire = (sinceMs = world.clock.nowMs) => world.inbox.expire(owner, owner.incarnation, sinceMs)
  expect(await expire()).toBe(false)
  await world.inbox.subscribe(owner, [plain('a')])
  await world.detach(owner)
  expect(await expire(world.clock.nowMs - 1)).toBe(false)
  expect(await world.inbox.expire(owner, owner.incarnation + 1, world.clock.nowMs)).toBe(false)
  expect(await expire()).toBe(true)
  expect(await expire()).toBe(false)
  await world.settle()
  expect(world.ended).toMatchObject([{ inbox: 'c', filters: ['a'] }])
  // A delayed will is published when the session ends.
  expect(world.wills).toMatchObject([{ client: 'c', payload: 'gone' }])
})

test('a stream position moves only by its owner, survives a repeated subscribe, and ends with the subscription', async () => {
  const world = new World().start()
  const filter = '$stream/t'
  const at = (offset: number) => ({ id: 's1', offsets: [0, offset] })
  const stream = (offset: number) => ({ filter, options: OPTIONS, pending: false, position: at(offset) })
  const first = await world.owner('c')
  await world.inbox.subscribe(first, [stream(1), plain('$stream/old')])
  await world.inbox.advance(first, '$stream/old', at(2))
  await Promise.all([world.inbox.advance(first, filter, at(5)), world.detach(first)])
  const { owner, subscriptions } = await world.attach('c')
  expect(subscriptions).toEqual([plain('$stream/old'), stream(5)])
  expect(await code(world.inbox.advance(first, filter, at(9)))).toBe('CONFLICT')
  await world.inbox.subscribe(owner, [stream(0)])
  expect(await world.inbox.subscriptions(owner)).toContainEqual(stream(5))
  await world.inbox.unsubscribe(owner, [filter])
  await world.inbox.advance(owner, filter, at(6))
  expect(await world.inbox.subscriptions(owner)).toEqual([plain('$stream/old')])
})
