import { ok } from 'node:assert/strict'
import { describe, expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import type { Dist, RouteChange, SharedGroup } from '../../../../src/dist/index.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { THRESHOLD_DEFAULTS } from '../../../../src/domain/thresholds.ts'
import { firstRouteOf, LocalTable } from '../../../../src/mqtt/routing/lookup/local-table.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { FakeSubscriber } from './fake-subscriber.ts'

const TENANT = 't' as TenantId
const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const

interface Pending {
  change: RouteChange
  done: (error: Error | null) => void
}

/** A fake `dist` whose route changes complete on the test's command, in call order for each key. */
class FakeDist {
  readonly routes = new Map<string, { incarnation: number; count: number }>()
  readonly pending: Pending[] = []
  readonly touched: string[] = []
  changes = 0
  #incarnation = 0

  changeWith(change: RouteChange, done: (error: Error | null) => void): void {
    ok(change.incarnation > this.#incarnation, 'incarnations grow')
    this.#incarnation = change.incarnation
    this.changes++
    this.pending.push({ change, done })
  }

  touch(_tenant: TenantId, filter: string): void {
    this.touched.push(filter)
  }

  /** Completes the oldest change. A failed change may still have been applied. */
  answer(error: Error | null, applied = error === null): void {
    const { change, done } = this.pending.shift()!
    if (applied) this.#apply(change)
    done(error)
  }

  answerAll(): void {
    while (this.pending.length > 0) this.answer(null)
  }

  #apply({ op, filter, receiver, incarnation }: RouteChange): void {
    const key = receiver.kind === 'group' ? `$${receiver.ordered}/${receiver.group}/${filter}` : filter
    const known = this.routes.get(key)
    if (known !== undefined && known.incarnation > incarnation) return
    const count = receiver.kind === 'group' && receiver.member.kind === 'node' ? receiver.member.count : 1
    if (op === 'add') this.routes.set(key, { incarnation, count })
    else this.routes.delete(key)
  }
}

function setup() {
  const dist = new FakeDist()
  return { dist, table: new LocalTable(dist as unknown as Dist, 'n1', 100) }
}

const groupOf = (filter: string, ordered = false): SharedGroup => ({ tenant: TENANT, group: 'g', filter, ordered })

describe('a subscription', () => {
  test('completes once its route is applied, also for the second subscriber of a filter', () => {
    const { dist, table } = setup()
    const log: string[] = []
    const [a, b, c] = ['a', 'b', 'c'].map((id) => new FakeSubscriber(id))
    table.subscribe(TENANT, 'f', a!, OPTIONS, () => log.push('a'))
    table.subscribe(TENANT, 'f', b!, OPTIONS, () => log.push('b'))
    expect([log, dist.pending.length]).toEqual([[], 1])
    dist.answer(null)
    expect(log).toEqual(['a', 'b'])
    table.subscribe(TENANT, 'f', c!, OPTIONS, () => log.push('c'))
    expect([log.at(-1), dist.pending.length, table.subscriptions]).toEqual(['c', 0, 3])
    expect(dist.touched).toEqual(['f', 'f', 'f'])
  })

  test('has one route whatever the number of its subscribers, until the last one leaves', () => {
    const { dist, table } = setup()
    const subscribers = Array.from({ length: 50 }, (_, i) => new FakeSubscriber(String(i)))
    for (const each of subscribers) table.subscribe(TENANT, 'f', each, OPTIONS, () => {})
    dist.answerAll()
    for (const each of subscribers.slice(1)) table.unsubscribe(TENANT, 'f', each)
    expect(dist.changes).toBe(1)
    table.unsubscribe(TENANT, 'f', subscribers[0]!)
    table.unsubscribe(TENANT, 'f', subscribers[0]!)
    dist.answerAll()
    expect([dist.changes, dist.routes.size, table.subscriptions]).toEqual([2, 0, 0])
    expect(table.subscribers(TENANT, 'f')).toBeUndefined()
  })

  test('that is renewed while its route is being removed gets a new route', () => {
    const { dist, table } = setup()
    const a = new FakeSubscriber('a')
    const log: string[] = []
    table.subscribe(TENANT, 'f', a, OPTIONS, () => log.push('first'))
    table.unsubscribe(TENANT, 'f', a)
    table.subscribe(TENANT, 'f', a, OPTIONS, () => log.push('second'))
    dist.answer(null)
    expect(log).toEqual(['first'])
    dist.answer(null)
    expect([log, dist.routes.size]).toEqual([['first'], 0])
    dist.answer(null)
    expect([log, dist.routes.size]).toEqual([['first', 'second'], 1])
  })

  test('that fails reports the error to all waiters, and is retried for the next subscriber', () => {
    const { dist, table } = setup()
    const log: string[] = []
    const [a, b, c] = ['a', 'b', 'c'].map((id) => new FakeSubscriber(id))
    table.subscribe(TENANT, 'f', a!, OPTIONS, (error) => log.push(`a ${error?.message}`))
    table.subscribe(TENANT, 'f', b!, OPTIONS, (error) => log.push(`b ${error?.message}`))
    dist.answer(new Error('no'))
    expect(log).toEqual(['a no', 'b no'])
    table.subscribe(TENANT, 'f', c!, OPTIONS, (error) => log.push(`c ${error?.message}`))
    dist.answer(null)
    expect(log.at(-1)).toBe('c undefined')
  })

  test('replaces its options', () => {
    const { dist, table } = setup()
    const a = new FakeSubscriber('a')
    table.subscribe(TENANT, 'f', a, OPTIONS, () => {})
    table.subscribe(TENANT, 'f', a, { ...OPTIONS, qos: 2 }, () => {})
    dist.answerAll()
    expect([...table.subscribers(TENANT, 'f')!.values()].map(({ qos }) => qos)).toEqual([2])
    expect(table.subscriptions).toBe(1)
  })
})

test('thousands of simultaneous unsubscribes do not delay a new subscription', () => {
  const { dist, table } = setup()
  const [a, b] = [new FakeSubscriber('a'), new FakeSubscriber('b')]
  const filters = Array.from({ length: 20_000 }, (_, i) => `f/${i}`)
  for (const filter of filters) table.subscribe(TENANT, filter, a, OPTIONS, () => {})
  dist.answerAll()
  for (const filter of filters) table.unsubscribe(TENANT, filter, a)
  let subscribed = false
  table.subscribe(TENANT, 'g', b, OPTIONS, () => {
    subscribed = true
  })
  for (let i = 0; i < 501; i++) dist.answer(null)
  expect(subscribed).toBe(true)
  table.subscribe(TENANT, filters.at(-1)!, b, OPTIONS, () => {})
  dist.answerAll()
  expect([...dist.routes.keys()].sort()).toEqual([filters.at(-1), 'g'])
})

describe('a route that could not be removed', () => {
  test('is removed when the service is available again', () => {
    const { dist, table } = setup()
    const a = new FakeSubscriber('a')
    for (const filter of ['f', 'g', 'h']) table.subscribe(TENANT, filter, a, OPTIONS, () => {})
    table.join(groupOf('f'), a, OPTIONS, () => {})
    dist.answerAll()
    for (const filter of ['f', 'g', 'h']) table.unsubscribe(TENANT, filter, a)
    table.leave(groupOf('f'), a)
    for (let i = 0; i < 4; i++) dist.answer(new Error('overloaded'))
    expect([dist.routes.size, dist.pending.length]).toEqual([4, 0])
    table.subscribe(TENANT, 'g', a, OPTIONS, () => {})
    dist.answer(new Error('overloaded'))
    expect(dist.pending.length).toBe(0)
    table.subscribe(TENANT, 'g', a, OPTIONS, () => {})
    dist.answerAll()
    expect([...dist.routes.keys()]).toEqual(['g'])
  })

  test('is retried even if nothing else changes', () => {
    const { dist, table } = setup()
    const a = new FakeSubscriber('a')
    for (const filter of ['f', 'g']) table.subscribe(TENANT, filter, a, OPTIONS, () => {})
    dist.answerAll()
    for (const filter of ['f', 'g']) table.unsubscribe(TENANT, filter, a)
    for (let i = 0; i < 2; i++) dist.answer(new Error('no quorum'))
    table.retryDeferred()
    dist.answer(new Error('no quorum'))
    expect([dist.routes.size, dist.pending.length]).toEqual([2, 0])
    table.retryDeferred()
    dist.answerAll()
    expect(dist.routes.size).toBe(0)
  })
})

describe("a group's member", () => {
  test('is counted in the route, and its callback waits for that count', () => {
    const { dist, table } = setup()
    const log: string[] = []
    const [a, b] = ['a', 'b'].map((id) => new FakeSubscriber(id))
    table.join(groupOf('f'), a!, OPTIONS, () => log.push('a'))
    table.join(groupOf('f'), b!, OPTIONS, () => log.push('b'))
    dist.answer(null)
    expect(log).toEqual(['a'])
    dist.answer(null)
    expect(log).toEqual(['a', 'b'])
    expect([...dist.routes.values()].map(({ count }) => count)).toEqual([2])
    table.leave(groupOf('f'), a!)
    dist.answerAll()
    expect([...dist.routes.values()].map(({ count }) => count)).toEqual([1])
    table.leave(groupOf('f'), b!)
    dist.answerAll()
    expect([dist.routes.size, table.group(TENANT, 'g', 'f', false)]).toEqual([0, undefined])
  })

  test('ordered and unordered groups of one name are two', () => {
    const { dist, table } = setup()
    const a = new FakeSubscriber('a')
    table.join(groupOf('f'), a, OPTIONS, () => {})
    table.join(groupOf('f', true), a, OPTIONS, () => {})
    dist.answerAll()
    expect([dist.routes.size, table.subscriptions]).toEqual([2, 2])
    expect(table.group(TENANT, 'g', 'f', true)).toMatchObject({ ordered: true })
  })

  test('may subscribe again after another member failed to join', () => {
    const { dist, table } = setup()
    const log: string[] = []
    const [a, b] = ['a', 'b'].map((id) => new FakeSubscriber(id))
    table.join(groupOf('f'), a!, OPTIONS, () => log.push('a'))
    dist.answer(null)
    table.join(groupOf('f'), b!, OPTIONS, (error) => {
      log.push(`b ${error?.message}`)
      table.leave(groupOf('f'), b!)
    })
    dist.answer(new Error('no'))
    dist.answerAll()
    table.join(groupOf('f'), a!, { ...OPTIONS, qos: 2 }, () => log.push('a again'))
    dist.answerAll()
    expect(log).toEqual(['a', 'b no', 'a again'])
    expect(table.group(TENANT, 'g', 'f', false)!.members.map(({ qos }) => qos)).toEqual([2])
  })
})

/** One connection's subscriptions, as `TransientSubscriptions` keeps them. */
class Holder {
  readonly subscriber: FakeSubscriber
  readonly filters = new Set<string>()
  /** Callbacks that have not come yet. */
  open = 0

  constructor(id: string) {
    this.subscriber = new FakeSubscriber(id)
  }
}

describe('with late, failed and wrongly reported responses', () => {
  for (const seed of seeds(20)) {
    test(`a callback means a route, and a route means a subscriber, seed=${seed}`, () => {
      const random = seededRandom(seed)
      const { dist, table } = setup()
      const holders = Array.from({ length: 6 }, (_, i) => new Holder(String(i)))
      const filters = ['a', 'b', '$a', '$b']
      for (let i = 0; i < 1500; i++) step(random, dist, table, holders, filters)
      for (const holder of holders) for (const filter of holder.filters) drop(table, holder, filter)
      expect(table.subscriptions).toBe(0)
      dist.answerAll()
      // Any successful change triggers the deferred removals.
      take(dist, table, holders[0]!, 'last')
      drop(table, holders[0]!, 'last')
      dist.answerAll()
      expect(holders.map(({ open }) => open)).toEqual(holders.map(() => 0))
      expect([...dist.routes.keys()]).toEqual([])
    })
  }
})

function step(random: Random, dist: FakeDist, table: LocalTable, holders: Holder[], filters: string[]): void {
  const holder = holders[random.below(holders.length)]!
  const filter = filters[random.below(filters.length)]!
  const dice = random.below(10)
  if (dice < 4) take(dist, table, holder, filter)
  else if (dice < 7) {
    if (holder.filters.has(filter)) drop(table, holder, filter)
  } else if (dist.pending.length > 0) {
    const fails = random.below(5) === 0
    dist.answer(fails ? new Error('timeout') : null, !fails || random.below(2) === 0)
  }
  const expected = holders.reduce((sum, { filters: held }) => sum + held.size, 0)
  ok(table.subscriptions === expected, `${table.subscriptions} subscriptions instead of ${expected}`)
}

function take(dist: FakeDist, table: LocalTable, holder: Holder, filter: string): void {
  holder.filters.add(filter)
  holder.open++
  const before = dist.changes
  const done = (error: Error | null) => {
    holder.open--
    if (error !== null) {
      if (holder.filters.has(filter)) drop(table, holder, filter)
    } else {
      ok(dist.routes.has(isShared(filter) ? `$false/g/${filter}` : filter), `${filter} has no route`)
    }
  }
  if (isShared(filter)) table.join(groupOf(filter), holder.subscriber, OPTIONS, done)
  else table.subscribe(TENANT, filter, holder.subscriber, OPTIONS, done)
  ok(dist.changes - before <= 1)
}

function drop(table: LocalTable, holder: Holder, filter: string): void {
  holder.filters.delete(filter)
  if (isShared(filter)) table.leave(groupOf(filter), holder.subscriber)
  else table.unsubscribe(TENANT, filter, holder.subscriber)
}

const isShared = (filter: string) => filter.startsWith('$')

describe('a node with a new incarnation', () => {
  test('adds all routes again with higher numbers, and a new subscriber waits for the new route', async () => {
    const { dist, table } = setup()
    const [a, b] = ['a', 'b'].map((id) => new FakeSubscriber(id))
    table.subscribe(TENANT, 'f', a!, OPTIONS, () => {})
    table.join(groupOf('f/g', true), a!, OPTIONS, () => {})
    table.join(groupOf('f/g', true), b!, OPTIONS, () => {})
    dist.answerAll()
    // Other nodes have removed the routes.
    dist.routes.clear()
    const first = firstRouteOf(2)
    const renewed = table.renew(first)
    expect(table.oldestRoute).toBeLessThan(first) // the old routes are still valid
    const log: string[] = []
    table.subscribe(TENANT, 'f', b!, OPTIONS, () => log.push('b'))
    expect(log).toEqual([])
    dist.answerAll()
    await renewed
    expect(table.oldestRoute).toBe(first)
    expect(log).toEqual(['b'])
    expect([...dist.routes].map(([key, { count }]) => [key, count])).toEqual([
      ['f', 1],
      ['$true/g/f/g', 2],
    ])
    for (const { incarnation } of dist.routes.values()) expect(incarnation).toBeGreaterThan(first)
    expect(firstRouteOf(3)).toBeGreaterThan(first + 2 ** 31)
  })

  test('gets an error if a route cannot be added', async () => {
    const { dist, table } = setup()
    table.subscribe(TENANT, 'f', new FakeSubscriber('a'), OPTIONS, () => {})
    dist.answerAll()
    const renewed = table.renew(firstRouteOf(2))
    dist.answer(new Error('no quorum'), false)
    await expect(renewed).rejects.toThrow('no quorum')
    const again = table.renew(firstRouteOf(2))
    dist.answerAll()
    await again
    expect(dist.routes.size).toBe(1)
  })
})

describe('kept routes', () => {
  const { keptRouteMs, keptRouteBytesMax } = THRESHOLD_DEFAULTS

  function keeping() {
    const dist = new FakeDist()
    const clock = new ManualClock()
    const keptRoutes = { clock, exists: (_: TenantId, filter: string) => dist.routes.has(filter) }
    const table = new LocalTable(dist as unknown as Dist, 'n1', 100, { keptRoutes })
    const client = new FakeSubscriber('c')
    /** Returns whether the subscription was complete without a route change. */
    const subscribe = (filter: string) => {
      let isDone = false
      table.subscribe(TENANT, filter, client, OPTIONS, () => (isDone = true))
      return isDone
    }
    const unsubscribe = (filter: string) => table.unsubscribe(TENANT, filter, client)
    const call = (filter: string) => {
      const wasKept = subscribe(filter)
      dist.answerAll()
      unsubscribe(filter)
      return wasKept
    }
    const sweep = () => clock.advance(keptRouteMs)
    const pending = () => dist.pending.map(({ change }) => `${change.op} ${change.filter}`)
    return { dist, table, client, subscribe, unsubscribe, call, sweep, pending }
  }

  test('repeated calls need one change, and unused routes are removed together', () => {
    const { dist, table, call, sweep, pending } = keeping()
    expect([call('a'), call('b'), call('a'), call('c')]).toEqual([false, false, true, false])
    expect([dist.changes, table.subscriptions, table.subscribers(TENANT, 'a')]).toEqual([3, 0, undefined])
    sweep()
    expect([call('c'), pending()]).toEqual([true, []])
    sweep()
    expect(pending()).toEqual(['remove b', 'remove a'])
    sweep()
    dist.answerAll()
    expect(dist.routes.size).toBe(0)
  })

  test('a route that has a subscriber again does not expire', () => {
    const { subscribe, call, sweep, pending } = keeping()
    call('a')
    subscribe('a')
    sweep()
    sweep()
    expect(pending()).toEqual([])
  })

  test('an unconfirmed route and a shared one are not kept', () => {
    const { dist, table, client, subscribe, unsubscribe, pending } = keeping()
    const group = { tenant: TENANT, group: 'g', filter: 'b', ordered: false }
    table.join(group, client, OPTIONS, () => {})
    dist.answerAll()
    table.leave(group, client)
    subscribe('a')
    unsubscribe('a')
    expect(pending()).toEqual(['remove b', 'add a', 'remove a'])
  })

  test('the kept routes are bounded', () => {
    const { dist, call } = keeping()
    for (let i = 0; i < 100; i++) call(`${i}/${'x'.repeat(60_000)}`)
    dist.answerAll()
    expect(dist.routes.size).toBe(Math.floor(keptRouteBytesMax / 60_200))
  })

  test('a route that was removed with its tenant is added again', () => {
    const { dist, call } = keeping()
    call('a')
    dist.routes.clear()
    expect([call('a'), dist.routes.size]).toEqual([false, 1])
  })

  test('a route is not reused while the retry of an earlier removal is in flight', () => {
    const { dist, table, subscribe, unsubscribe, call, sweep, pending } = keeping()
    call('a')
    sweep()
    sweep()
    const [removal] = dist.pending.splice(0)
    subscribe('a')
    dist.answerAll()
    unsubscribe('a')
    removal!.done(new Error('No quorum'))
    table.retryDeferred()
    expect([subscribe('a'), pending()]).toEqual([false, ['remove a', 'add a']])
  })

  test('no route is kept between the loss of the routes and their renewal', async () => {
    const { dist, table, subscribe, unsubscribe, call, pending } = keeping()
    subscribe('b')
    call('a')
    await table.routesLost({ forEach: async () => {} })
    unsubscribe('b')
    expect(pending()).toEqual(['remove a', 'remove b'])
    dist.answerAll()
    await table.renew(200)
    expect([call('a'), call('a')]).toEqual([false, true])
  })
})
