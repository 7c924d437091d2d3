import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import type { MatchedInbox, Route, RouteChange, SessionWalk, TopicEntry } from '../../../src/dist/index.ts'
import { FilterHistory } from '../../../src/dist/match/filter-history.ts'
import { RouteTable } from '../../../src/dist/match/table.ts'
import { routeKey, routeValue } from '../../../src/dist/store/schema.ts'
import { BROADCAST_SIZES } from '../../../src/domain/broadcast.ts'
import { connectorInbox } from '../../../src/domain/connector-inbox.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { topicMatches } from '../../../src/domain/topic.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import type { RangeDescriptor, Reader } from '../../../src/kv/range/coprocessor.ts'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { describeEntry, filters, ModelDist, routes, TENANTS, topics } from './model.ts'

const TENANT = 't1' as TenantId

function descriptor(id: string, start?: string, end?: string, version = 1): RangeDescriptor {
  const bound = (text?: string) => (text === undefined ? undefined : Buffer.from(text))
  return {
    id,
    service: 'dist',
    epoch: { version, confVersion: 1 },
    replicas: [],
    start: bound(start),
    end: bound(end),
  }
}

const ALL = descriptor('r1')

/** A route table over ranges that apply changes synchronously. The test controls the event loop and the clock. */
class Fixture {
  readonly engine = new MemoryEngine()
  readonly table: RouteTable
  nowMs = 0
  /** Milliseconds that each clock read takes. With 10, every slice ends at its first check. */
  clockStepMs = 0
  cursors = 0
  readonly #deferred: (() => void)[] = []
  readonly #reader: Reader = {
    get: (key) => this.engine.get('dist', key),
    cursor: (bounds) => {
      this.cursors++
      return this.engine.cursor('dist', bounds ?? {})
    },
  }

  constructor(cacheBytesMax = 1024 * 1024, sessionsMax = BROADCAST_SIZES.sessionsMax) {
    const now = () => {
      this.nowMs += this.clockStepMs
      return this.nowMs
    }
    const defer = (work: () => void) => void this.#deferred.push(work)
    const scheduler = new Scheduler({ clock: { monotonic: now }, defer, budgetMs: 10 })
    this.#scheduler = scheduler
    const broadcastSizes = { ...BROADCAST_SIZES, sessionsMax }
    this.table = new RouteTable({ defer, scheduler, cacheBytesMax, seed: 3, broadcastSizes })
  }

  readonly #scheduler: Scheduler

  /** Whether the table has queued a step. */
  get isLoading(): boolean {
    return this.#scheduler.congested
  }

  get busy(): boolean {
    return this.#deferred.length > 0
  }

  turn(): void {
    this.#deferred.shift()?.()
  }

  settle(): void {
    while (this.busy) this.turn()
  }

  open(range: RangeDescriptor): void {
    this.table.opened(range, this.#reader)
  }

  split(parent: RangeDescriptor, child: RangeDescriptor): void {
    this.table.split(parent, child, this.#reader)
  }

  merge(left: RangeDescriptor, right: RangeDescriptor): void {
    this.table.merged(left, right, this.#reader)
  }

  store(change: RouteChange): void {
    const key = routeKey(change)
    const write =
      change.op === 'add'
        ? ({ type: 'put', key, value: routeValue(change) } as const)
        : ({ type: 'delete', key } as const)
    void this.engine.write({ writes: [{ family: 'dist', write }], sync: true })
  }

  /** Stores the change and notifies the table, as a store does. */
  apply(change: RouteChange, range = ALL): void {
    this.store(change)
    const base = { index: 1, nowMs: 0, writes: [], leader: true, reader: this.#reader }
    this.table.applied(range, { ...base, effects: [change] })
  }

  nodes(topic: string): string[] {
    return this.table.match(TENANT, topic).nodes.map(({ node }) => node)
  }
}

function onNode(filter: string, op: 'add' | 'remove' = 'add', node = 'n1'): RouteChange {
  return { op, tenant: TENANT, filter, receiver: { kind: 'node', node }, incarnation: 1 }
}

function onInbox(filter: string, inbox: string, options: object = {}, incarnation = 1): RouteChange {
  const all = { qos: 0, noLocal: false, retainAsPublished: false, subscriptionId: 0, ...options } as const
  return {
    op: 'add',
    tenant: TENANT,
    filter,
    receiver: { kind: 'inbox', inbox: inbox as InboxId, options: all },
    incarnation,
  }
}

describe('matches', () => {
  test('every alive entry equals a fresh match, after any sequence of changes', async () => {
    const step = fc.oneof(
      { weight: 4, arbitrary: fc.record({ op: fc.constantFrom('add' as const, 'remove' as const), route: routes }) },
      { weight: 4, arbitrary: fc.record({ tenant: fc.constantFrom(...TENANTS), topic: topics }) },
      { weight: 1, arbitrary: fc.record({ tenant: fc.constantFrom(...TENANTS), filter: filters }) },
    )
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), fc.constantFrom(2_500, 1_000_000), (steps, bytesMax) => {
        const fixture = new Fixture(bytesMax)
        fixture.open(ALL)
        const model = new ModelDist()
        const entries = new Set<TopicEntry>()
        for (const each of steps) {
          if ('topic' in each) {
            const entry = fixture.table.match(each.tenant, each.topic)
            expect(describeEntry(entry)).toEqual(model.expected(each.tenant, each.topic))
            if (entry.alive) expect(fixture.table.match(each.tenant, each.topic)).toBe(entry)
            entries.add(entry)
          } else if ('filter' in each) {
            fixture.table.touch(each.tenant, each.filter)
            for (const { tenant, topic, alive } of entries) {
              if (tenant === each.tenant && topicMatches(each.filter, topic)) expect(alive).toBe(false)
            }
          } else {
            const change = { ...each.route, op: each.op }
            if (model.apply(change) === 'applied') fixture.apply(change)
          }
          for (const entry of entries) {
            if (!entry.alive) entries.delete(entry)
            else expect(describeEntry(entry)).toEqual(model.expected(entry.tenant, entry.topic))
          }
        }
        expect(fixture.table.stats().routes).toBe(model.routes.size)
        expect(fixture.table.stats().filters).toBe(
          new Set([...model.routes.values()].map(({ tenant, filter }) => `${tenant} ${filter}`)).size,
        )
      }),
      { numRuns: RUNS_LONG_TESTS ? 300 : 60 },
    )
  })

  test('a change invalidates only the entries that it affects, and none if it does not alter any match', () => {
    const fixture = new Fixture()
    fixture.open(ALL)
    const [one, other] = [fixture.table.match(TENANT, 'a/b'), fixture.table.match(TENANT, 'a/c')]
    expect([one.nodes, one.inboxes, one.groups, one.plugins]).toEqual([[], [], [], []])
    fixture.apply(onNode('+/b'))
    expect([one.alive, other.alive]).toEqual([false, true])
    const again = fixture.table.match(TENANT, 'a/b')
    expect(again.nodes).toEqual([{ node: 'n1', filters: ['+/b'] }])
    fixture.apply({ ...onNode('+/b'), incarnation: 2 })
    expect(again.alive).toBe(true)
    fixture.apply(onNode('+/b', 'remove'))
    expect(again.alive).toBe(false)
    expect(fixture.nodes('a/b')).toEqual([])
    expect(fixture.table.stats().invalidations).toBe(2)
  })

  test('an inbox with overlapping subscriptions appears once, with the merged options', () => {
    const fixture = new Fixture()
    fixture.open(ALL)
    fixture.apply(onInbox('a/+', 'c1', { qos: 1, subscriptionId: 4 }))
    fixture.apply(onInbox('#', 'c1', { qos: 2, noLocal: true, subscriptionId: 5 }))
    fixture.apply(onInbox('a/b', 'c1', { retainAsPublished: true }))
    fixture.apply(onInbox('a/b', 'c2'))
    const { inboxes } = fixture.table.match(TENANT, 'a/b')
    expect(inboxes).toHaveLength(2)
    const merged = inboxes.find(({ inbox }) => inbox === 'c1')!
    expect(merged).toMatchObject({ incarnation: 1, qos: 2, noLocal: true, retainAsPublished: true })
    expect([...merged.subscriptionIds].sort()).toEqual([4, 5])
    expect(merged.subscriptions.map(({ filter }) => filter).sort()).toEqual(['#', 'a/+', 'a/b'])
  })

  test('routes of an older inbox incarnation are ignored next to newer ones', () => {
    for (const order of [0, 1]) {
      const fixture = new Fixture()
      fixture.open(ALL)
      fixture.apply(onInbox(order === 0 ? '#' : 'a/+', 'c1', { qos: 2, subscriptionId: 1 }, 1))
      fixture.apply(onInbox(order === 0 ? 'a/+' : '#', 'c1', { qos: 1, subscriptionId: 2 }, 9))
      const { inboxes } = fixture.table.match(TENANT, 'a/b')
      expect(inboxes).toHaveLength(1)
      expect(inboxes[0]).toMatchObject({ incarnation: 9, qos: 1, subscriptionIds: [2] })
    }
  })

  test('a new inbox incarnation appears in matches, also for a group member', () => {
    const fixture = new Fixture()
    fixture.open(ALL)
    for (const incarnation of [3, 2 ** 40, 2 ** 40 + 2 ** 32]) {
      const member = { kind: 'inbox', inbox: 'i' as InboxId, incarnation } as const
      fixture.apply(onInbox('a', 'c1', {}, incarnation))
      fixture.apply({ ...onNode('a'), incarnation, receiver: { kind: 'group', group: 'g', ordered: true, member } })
      const { inboxes, groups } = fixture.table.match(TENANT, 'a')
      expect([inboxes[0]!.incarnation, groups[0]!.members]).toEqual([incarnation, [member]])
    }
  })

  test('a group appears once per filter and ordering, with all its members', () => {
    const fixture = new Fixture()
    fixture.open(ALL)
    const add = (filter: string, group: string, ordered: boolean, node: string) =>
      fixture.apply({
        ...onNode(filter),
        receiver: { kind: 'group', group, ordered, member: { kind: 'node', node, count: 2 } },
      })
    add('a/+', 'g', false, 'n1')
    add('a/+', 'g', false, 'n2')
    add('a/+', 'g', true, 'n1')
    add('a/#', 'g', false, 'n1')
    const names = fixture.table
      .match(TENANT, 'a/b')
      .groups.map((g) => `${g.group} ${g.filter} ${g.ordered} ${g.members.length}`)
    expect(names.sort()).toEqual(['g a/# false 1', 'g a/+ false 2', 'g a/+ true 1'])
  })
})

describe('loading', () => {
  const many = (count: number) => Array.from({ length: count }, (_, i) => onNode(`load/${i}/#`))

  test('runs in slices: loaded routes match, and concurrent changes are neither lost nor undone', () => {
    const fixture = new Fixture()
    for (const change of many(1_000)) fixture.store(change)
    fixture.clockStepMs = 10
    fixture.open(ALL)
    expect(fixture.table.ready()).toBe(false)
    const loaded = fixture.table.stats().routes
    expect(loaded).toBeGreaterThan(0)
    expect(loaded).toBeLessThan(1_000)
    // Keys sort as strings: `load/0` is loaded by now, but `load/999` is not.
    const early = fixture.table.match(TENANT, 'load/999/x')
    expect(early.nodes).toEqual([])
    fixture.apply(onNode('load/0/#', 'remove'))
    fixture.apply(onNode('load/998/#', 'remove'))
    fixture.apply(onNode('load/x'))
    fixture.settle()
    expect(fixture.table.ready()).toBe(true)
    expect(early.alive).toBe(false)
    expect(fixture.table.stats().routes).toBe(999)
    expect(fixture.nodes('load/999/x')).toEqual(['n1'])
    expect(fixture.nodes('load/0/x')).toEqual([])
    expect(fixture.nodes('load/998/x')).toEqual([])
    expect(fixture.nodes('load/x')).toEqual(['n1'])
  })

  test.each(['loaded', 'closed'])('work that waits for the routes continues once their range is %s', (end) => {
    const fixture = new Fixture()
    for (const change of many(1_000)) fixture.store(change)
    fixture.clockStepMs = 10
    const routes: number[] = []
    const wait = () => fixture.table.afterLoading(() => routes.push(fixture.table.stats().routes))
    wait()
    fixture.open(ALL)
    const loaded = fixture.table.stats().routes
    wait()
    expect(routes).toEqual([0])
    if (end === 'closed') fixture.table.closed(ALL)
    fixture.settle()
    expect(routes).toEqual([0, end === 'closed' ? loaded : 1_000])
  })

  test('a slice takes 10 ms', () => {
    const fixture = new Fixture()
    for (const change of many(2_000)) fixture.store(change)
    fixture.clockStepMs = 4
    fixture.open(ALL)
    let slices = 1
    for (; fixture.isLoading; slices++) fixture.turn()
    // A slice has three clock reads of 4 ms, with 128 routes each. In a queued slice, one of them is the scheduler's.
    expect(slices).toBe(1 + Math.ceil((2_000 - 3 * 128) / (2 * 128)))
  })

  test('a split reloads nothing and loses nothing, even during loading', () => {
    for (const clockStepMs of [0, 10]) {
      const fixture = new Fixture()
      for (const change of many(1_000)) fixture.store(change)
      fixture.clockStepMs = clockStepMs
      fixture.open(ALL)
      const entry = fixture.table.match(TENANT, 'load/0/x')
      const cursors = fixture.cursors
      expect(fixture.table.ready()).toBe(clockStepMs === 0)
      fixture.split(descriptor('r1', undefined, 't1\0load/5', 2), descriptor('r2', 't1\0load/5', undefined, 2))
      expect(fixture.table.ready()).toBe(clockStepMs === 0)
      fixture.apply(onNode('load/7/#', 'remove'), descriptor('r2', 't1\0load/5', undefined, 2))
      fixture.settle()
      expect(fixture.table.ready()).toBe(true)
      expect([entry.alive, fixture.table.stats().routes]).toEqual([true, 999])
      if (clockStepMs === 0) expect(fixture.cursors).toBe(cursors)
    }
  })

  test('a merge reloads nothing and loses nothing, except that it reloads everything if loading was incomplete', () => {
    for (const clockStepMs of [0, 10]) {
      const fixture = new Fixture()
      const [left, right] = [descriptor('r1', undefined, 't1\0load/5'), descriptor('r2', 't1\0load/5')]
      for (const change of many(1_000)) fixture.store(change)
      fixture.clockStepMs = clockStepMs
      fixture.open(left)
      fixture.open(right)
      const cursors = fixture.cursors
      const joined = descriptor('r1', undefined, undefined, 2)
      fixture.merge(joined, right)
      fixture.apply(onNode('load/7/#', 'remove'), joined)
      fixture.settle()
      expect([fixture.table.ready(), fixture.table.stats().routes]).toEqual([true, 999])
      if (clockStepMs === 0) expect(fixture.cursors).toBe(cursors)
      fixture.table.closed(joined)
      fixture.settle()
      expect(fixture.table.stats().routes).toBe(0)
    }
  })

  test('the table is not ready while a range is missing', () => {
    const fixture = new Fixture()
    fixture.open(descriptor('r1', undefined, 't1\0m'))
    fixture.open(descriptor('r3', 't1\0p'))
    fixture.settle()
    expect(fixture.table.ready()).toBe(false)
    fixture.open(descriptor('r2', 't1\0m', 't1\0p'))
    expect(fixture.table.ready()).toBe(true)
  })

  test('closing the child of a split removes only its own routes', () => {
    const fixture = new Fixture()
    fixture.open(ALL)
    fixture.apply(onNode('a'))
    fixture.apply(onNode('z'))
    fixture.split(descriptor('r1', undefined, 't1\0m', 2), descriptor('r2', 't1\0m', undefined, 2))
    fixture.table.closed(descriptor('r2', 't1\0m', undefined, 2))
    fixture.settle()
    expect([fixture.nodes('a'), fixture.nodes('z')]).toEqual([['n1'], []])
  })

  test('the routes of a closed range are swept later, and other ranges keep theirs', () => {
    const fixture = new Fixture()
    const [left, right] = [descriptor('r1', undefined, 't1\0m'), descriptor('r2', 't1\0m')]
    fixture.open(left)
    fixture.open(right)
    fixture.apply(onNode('a'), left)
    fixture.apply(onNode('z'), right)
    const entry = fixture.table.match(TENANT, 'z')
    fixture.table.closed(right)
    expect(fixture.nodes('z')).toEqual(['n1'])
    fixture.settle()
    expect(entry.alive).toBe(false)
    expect([fixture.nodes('z'), fixture.nodes('a'), fixture.table.stats().routes]).toEqual([[], ['n1'], 1])
    fixture.open(right)
    expect([fixture.nodes('z'), fixture.table.ready()]).toEqual([['n1'], true])
    fixture.table.closed(left)
    fixture.table.closed(right)
    fixture.settle()
    expect([fixture.table.stats().routes, fixture.table.ready()]).toEqual([0, false])
  })

  test.each([true, false])(
    'a reopened replica replaces its routes without interrupting matching (closed: %s)',
    (closes) => {
      const fixture = new Fixture()
      for (const change of many(500)) fixture.store(change)
      fixture.open(ALL)
      const kept = fixture.table.match(TENANT, 'load/1/x')
      if (closes) fixture.table.closed(ALL)
      for (let i = 100; i < 200; i++) fixture.store(onNode(`load/${i}/#`, 'remove'))
      fixture.store(onNode('load/new'))
      fixture.clockStepMs = 10
      fixture.open(descriptor('r1', undefined, undefined, 5))
      while (fixture.isLoading) {
        expect(fixture.nodes('load/1/x')).toEqual(['n1'])
        expect(fixture.table.ready()).toBe(false)
        fixture.turn()
      }
      expect([fixture.table.ready(), kept.alive]).toEqual([true, true])
      expect(fixture.table.stats().routes).toBe(401)
      expect([fixture.nodes('load/150/x'), fixture.nodes('load/new')]).toEqual([[], ['n1']])
    },
  )

  test('a merge reported as closing the right range and reopening the left one', () => {
    const fixture = new Fixture()
    const left = descriptor('r1', undefined, 't1\0m')
    fixture.open(left)
    fixture.open(descriptor('r2', 't1\0m'))
    const both: Route[] = [onNode('a'), onNode('z')]
    fixture.apply(onNode('a'), left)
    fixture.apply(onNode('z'), descriptor('r2', 't1\0m'))
    const entries = both.map(({ filter }) => fixture.table.match(TENANT, filter))
    fixture.table.closed(descriptor('r2', 't1\0m'))
    fixture.open(descriptor('r1', undefined, undefined, 3))
    fixture.settle()
    expect(entries.map(({ alive }) => alive)).toEqual([true, true])
    expect(fixture.table.stats().routes).toBe(2)
  })
})

describe('sessions that are too many to list', () => {
  function rest(walk: SessionWalk, limit: number) {
    const sessions = []
    while (!walk.isDone) {
      const slice = walk.next(limit)
      expect(slice.length).toBeLessThanOrEqual(limit)
      sessions.push(...slice)
    }
    walk.close()
    return sessions
  }

  function fleet(names: readonly string[]): Fixture {
    const fixture = new Fixture(undefined, 2)
    fixture.open(ALL)
    for (const name of names) fixture.apply(onInbox('all', name))
    return fixture
  }

  test('a walk, the counts and a lookup agree with the list, after any sequence of changes', async () => {
    const change = fc.record({ op: fc.constantFrom('add' as const, 'add' as const, 'remove' as const), route: routes })
    const given = [fc.array(change, { minLength: 30, maxLength: 80 }), fc.array(topics), fc.integer({ min: 1, max: 4 })]
    let walks = 0
    await fc.assert(
      fc.property(...given, (changes, probes, limit) => {
        const fixture = new Fixture(undefined, 0)
        fixture.open(ALL)
        const model = new ModelDist()
        for (const { op, route } of changes)
          if (model.apply({ ...route, op }) === 'applied') fixture.apply({ ...route, op })
        for (const topic of probes) {
          const entry = fixture.table.match(TENANT, topic)
          const { unlisted } = entry
          const inboxes = unlisted === null ? [] : rest(unlisted.walk(), limit)
          expect(entry.inboxes).toEqual([])
          expect(describeEntry({ ...entry, inboxes })).toEqual(model.expected(TENANT, topic))
          if (unlisted === null) continue
          walks++
          expect(unlisted.count(0)).toBe(inboxes.length)
          for (const { inbox, qos } of inboxes) expect(unlisted.find(inbox)?.qos).toBe(qos)
        }
      }),
    )
    expect(walks).toBeGreaterThan(20)
  })

  test('overlapping filters merge across ranges, also for names whose UTF-8 and UTF-16 orders differ', () => {
    const names = ['a', 'b', 'é', '\uff5e', '😀']
    const fixture = fleet(names)
    for (const name of names.slice(2)) fixture.apply(onInbox('#', name, { qos: 1 }))
    const cut = `${TENANT}\0all\0\x02b`
    fixture.split(descriptor('r1', undefined, cut, 2), descriptor('r2', cut))
    const { unlisted } = fixture.table.match(TENANT, 'all')
    expect(rest(unlisted!.walk(), 2).map(({ inbox, qos }) => `${inbox}${qos}`)).toEqual([
      'a0',
      'b0',
      'é1',
      '\uff5e1',
      '😀1',
    ])
    expect([unlisted!.subscriptions, unlisted!.count(0), unlisted!.count(1)]).toEqual([8, 5, 3])
  })

  test('a walk yields the subscriptions as they were when it began', () => {
    const fixture = fleet(['a', 'b', 'c', 'e', 'f', 'g'])
    const walk = fixture.table.match(TENANT, 'all').unlisted!.walk()
    expect(walk.next(1).map(({ inbox }) => inbox)).toEqual(['a'])
    fixture.apply(onInbox('all', 'd'))
    fixture.apply(onInbox('all', 'e', { qos: 1 }))
    fixture.apply(onInbox('#', 'f'))
    fixture.apply({ ...onInbox('all', 'f'), op: 'remove' })
    expect(rest(walk, 1).map(({ inbox, qos }) => `${inbox}${qos}`)).toEqual(['b0', 'c0', 'e0', 'f0', 'g0'])
  })

  test('overlapping walks each yield what a list would have held, whatever changes between their slices', async () => {
    const change = fc.record({
      op: fc.constantFrom('add' as const, 'remove' as const),
      filter: fc.constantFrom('all', '#', '+'),
      name: fc.constantFrom('a', 'ab', 'b', 'c', 'é', '\uff5e', '😀'),
      qos: fc.constantFrom(0 as const, 1 as const),
      incarnation: fc.integer({ min: 1, max: 2 }),
    })
    const slice = fc.record({ walk: fc.nat(), limit: fc.integer({ min: 1, max: 3 }) })
    const steps = fc.array(fc.oneof(change, change, slice, fc.constant('open' as const)), { minLength: 60 })
    await fc.assert(
      fc.property(steps, (all) => {
        const fixture = new Fixture(undefined, 0)
        fixture.open(ALL)
        const model = new ModelDist()
        const walks: { walk: SessionWalk; got: MatchedInbox[]; check(): void }[] = []
        for (const step of all) {
          if (step === 'open') {
            const entry = fixture.table.match(TENANT, 'all')
            const [expected, got] = [model.expected(TENANT, 'all'), [] as MatchedInbox[]]
            const check = () => expect(describeEntry({ ...entry, inboxes: got })).toEqual(expected)
            if (entry.unlisted !== null) walks.push({ walk: entry.unlisted.walk(), got, check })
          } else if ('op' in step) {
            const { op, filter, name, qos, incarnation } = step
            const next = { ...onInbox(filter, name, { qos }), op, incarnation }
            if (model.apply(next) === 'applied') fixture.apply(next)
          } else if (walks.length > 0) {
            const { walk, got } = walks[step.walk % walks.length]!
            if (walk.isDone) walk.close()
            else got.push(...walk.next(step.limit))
          }
        }
        for (const { walk, got, check } of walks) {
          got.push(...rest(walk, 2))
          check()
        }
      }),
    )
  })

  test('a history keeps one change per session and walk, and drops what no open walk needs', () => {
    const history = new FilterHistory()
    let mark = history.mark()
    for (let round = 0; round < 100; round++) {
      const next = history.mark()
      for (let i = 0; i < 50; i++) history.record(`${round}/${i % 10}`, null)
      history.release(mark)
      mark = next
      expect(history.size).toBeLessThanOrEqual(20)
    }
  })

  test('a walk is not kept if a range was closed while it read', () => {
    const fixture = fleet(['a', 'b', 'c'])
    const { unlisted } = fixture.table.match(TENANT, 'all')
    fixture.table.closed(ALL)
    expect(rest(unlisted!.walk(), 2)).toEqual([])
    fixture.open(ALL)
    fixture.settle()
    expect(rest(fixture.table.match(TENANT, 'all').unlisted!.walk(), 2)).toHaveLength(3)
  })

  test('a repeated walk reuses its sessions until their routes change', () => {
    const fixture = fleet(['a', 'b', 'c'])
    const walk = () => rest(fixture.table.match(TENANT, 'all').unlisted!.walk(), 2)
    const names = () => walk().map(({ inbox, qos }) => `${inbox}${qos}`)
    fixture.table.match(TENANT, 'all').unlisted!.walk().next(1)
    const first = walk()
    expect(walk().map((session, i) => session === first[i])).toEqual([true, true, true])
    fixture.apply(onInbox('all', 'd'))
    expect(names()).toEqual(['a0', 'b0', 'c0', 'd0'])
    fixture.apply(onInbox('all', 'b', { qos: 1 }))
    expect(names()).toEqual(['a0', 'b1', 'c0', 'd0'])
    fixture.apply({ ...onInbox('all', 'a'), op: 'remove' })
    expect(names()).toEqual(['b1', 'c0', 'd0'])
    fixture.apply(onInbox('#', 'e'))
    expect(names()).toEqual(['b1', 'c0', 'd0', 'e0'])
  })

  test('the other receivers are listed, and the entry does not grow with the fleet', () => {
    const connector = connectorInbox({ name: 'c', id: '1' }, 0, 1)
    const bytes = [10, 1_000].map((size) => {
      const fixture = fleet([connector, ...Array.from({ length: size }, (_, i) => `d${i}`)])
      fixture.apply(onNode('all'))
      const entry = fixture.table.match(TENANT, 'all')
      expect([entry.connectors.length, entry.nodes.length, entry.unlisted!.count(0)]).toEqual([1, 1, size])
      expect(rest(entry.unlisted!.walk(), 100)).toHaveLength(size)
      return entry.bytes
    })
    expect(bytes[1]).toBe(bytes[0])
  })
})

describe('near misses', () => {
  function tableOf(own: readonly string[]): Fixture {
    const fixture = new Fixture()
    fixture.open(ALL)
    for (const filter of own) fixture.apply(onNode(filter))
    return fixture
  }

  test.each([
    ['a/b', '/a/b', 'slash'],
    ['/a/b', 'a/#', 'slash'],
    ['dev/deviceId/é', 'Dev/deviceID/É', 'case'],
    ['a/1/b', '+/1/B/#', 'case'],
    ['a/b', '/A/+', 'slash case'],
    ['a/b', 'a/+', null],
    ['a/b', '+/+/+', null],
    ['a/b', 'A/bc', null],
    ['a/b', 'A/b/c', null],
    ['$a/b', '+/B', null],
  ])('of topic %s: the filter %s differs in %s', (topic, filter, expected) => {
    const { found, complete } = tableOf([filter]).table.nearMisses(TENANT, topic, false)
    const names = found.map((each) => `${each.leadingSlash ? 'slash' : ''} ${each.letterCase ? 'case' : ''}`.trim())
    expect([names, complete]).toEqual([expected === null ? [] : [expected], true])
  })

  test('other tenants affect the result only on request', () => {
    const fixture = tableOf(['a/b'])
    for (let i = 0; i < 7; i++) fixture.apply({ ...onNode('a/+'), tenant: `t1${i}` as TenantId })
    expect(fixture.table.nearMisses(TENANT, 'a/b', false)).toMatchObject({ found: [], complete: true })
    const { found, complete } = fixture.table.nearMisses(TENANT, 'a/b', true)
    expect([found.map(({ route }) => route.tenant), complete]).toEqual([['t10', 't11', 't12', 't13', 't14'], false])
  })

  test('the work does not grow with the routes, and is limited if many spellings exist', () => {
    const searchOf = (own: string[], topic: string) => {
      const fixture = tableOf(own)
      fixture.cursors = 0
      return { complete: fixture.table.nearMisses(TENANT, topic, false).complete, seeks: fixture.cursors }
    }
    const devices = (count: number) => Array.from({ length: count }, (_, i) => `Device/${i}/in`)
    expect(searchOf(devices(2_000), 'device/7/in')).toEqual(searchOf(devices(10), 'device/7/in'))
    const spellings = Array.from({ length: 1_024 }, (_, i) =>
      i.toString(2).padStart(10, '0').replaceAll('0', 'a').replaceAll('1', 'A'),
    )
    expect(searchOf(spellings, 'a'.repeat(10))).toEqual({ complete: false, seeks: 1_000 })
    expect(searchOf([], 'a'.repeat(1_025))).toEqual({ complete: false, seeks: 0 })
  })
})
