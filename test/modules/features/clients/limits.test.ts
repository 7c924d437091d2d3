/** The memory and work limits of recent events, drop counters and session searches. */
import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { EventBus } from '../../../../src/events/event-bus.ts'
import { QueueDrops } from '../../../../src/events/queue-drops.ts'
import { type SearchQuery, SessionSearch, type SessionSearchOptions } from '../../../../src/features/clients/search.ts'
import { RecentEvents } from '../../../../src/features/events/recent-events.ts'
import { World } from '../../../simulation/simulator/world.ts'

const acme = 'acme' as TenantId

describe('recent events', () => {
  function setUp() {
    const world = new World({ seed: 1 })
    const bus = new EventBus({ clock: world.clock, logger: silentLogger })
    const recent = new RecentEvents(bus, world.clock)
    const query = { clientId: null, type: null, text: '', problemsOnly: false, limit: 20_000 }
    const read = (tenant: string, clientId: string | null = null) =>
      recent.read({ ...query, tenant, clientId }, Infinity)
    const end = (tenant: string, client: string) =>
      bus.report('client.disconnected', tenant as TenantId, client, 0, { reason: 'by-client' })
    return { world, bus, read, end }
  }

  test('listen for connects only for ten minutes after a read, and never for single messages', async () => {
    const { world, bus, read } = setUp()
    expect(bus.enabled('client.connected')).toBe(false)
    read('acme')
    bus.report('client.connected', acme, 'seen', 0, {})
    expect([bus.messages, bus.enabled('message.dropped')]).toEqual([false, false])
    await world.run(600_001)
    bus.report('client.connected', acme, 'late', 0, {})
    expect(bus.enabled('client.connected')).toBe(false)
    expect(read('acme').events.map(({ clientId }) => clientId)).toEqual(['seen'])
  })

  test('keep 100 requested disconnects per tenant and second, and every other disconnect', async () => {
    const { world, bus, read } = setUp()
    const end = (tenant: string, client: string, initiator: string) =>
      bus.report('client.disconnected', tenant as TenantId, client, 0, { reason: 'by-client', initiator })
    for (let i = 0; i < 300; i++) end('acme', `device-${i}`, 'client')
    end('acme', 'kicked', 'broker')
    end('globex', 'quiet', 'client')
    expect(read('acme').events).toHaveLength(101)
    expect(read('acme', 'kicked').events).toHaveLength(1)
    expect(read('globex').events).toHaveLength(1)
    await world.run(1_000)
    end('acme', 'later', 'client')
    expect(read('acme', 'later').events).toHaveLength(1)
  })

  test('keep 100 ends of sessions per tenant and second, and all while they are watched', () => {
    const { bus, read } = setUp()
    for (const kept of [100, 400]) {
      for (let i = 0; i < 300; i++)
        bus.report('session.stopped', acme, `d${i}`, 0, { reason: 'expired', subscriptions: 1 })
      expect(read('acme').events).toHaveLength(kept)
    }
  })

  test('of one tenant or client survive a flood from another', () => {
    const { bus, read, end } = setUp()
    end('acme', 'quiet')
    for (let i = 0; i < 11_000; i++) {
      end('acme', 'flapping')
      end('globex', `device-${i}`)
      bus.report('client.refused', '' as TenantId, `stranger-${i}`, 0, {
        reason: 'bad-credentials',
        claimedTenant: 'acme',
      })
    }
    expect(read('acme', 'quiet').events).toHaveLength(1)
    expect(read('acme', 'stranger-10999').events).toHaveLength(1)
    expect(read('globex', 'device-0').events).toEqual([])
  })

  test('are limited in bytes', () => {
    const { read, end } = setUp()
    const id = (i: number) => String(i).padEnd(60_000, 'x')
    for (let i = 0; i < 200; i++) end('acme', id(i))
    expect(read('acme', id(0)).events).toEqual([])
    expect(read('acme')).toMatchObject({ events: { length: 18 }, more: true })
  })
})

test('the tenant with the most drop counters loses them at the limit', () => {
  const drops = new QueueDrops()
  drops.add('acme', 'pump', 2)
  for (let i = 0; i < 10_000; i++) drops.add('globex', `device-${i}`, 1)
  drops.add('acme', 'pump', 3)
  expect([[...drops.of('acme')], [...drops.of('globex')]]).toEqual([[['pump', 5]], [['device-9999', 1]]])
})

describe('a search of endless stored sessions', () => {
  const filter = { text: '', user: null, protocol: null, persistent: null }
  const ranking: SearchQuery = { filter, client: null, state: null, node: null, sort: 'backlog', after: '', limit: 2 }

  /** Each page has one session and takes a second. Session n has n queued messages. */
  function setUp() {
    const world = new World({ seed: 1 })
    const { clock } = world
    const pages: string[] = []
    const list = async (_: string, { after }: { after: string }) => {
      pages.push(after)
      await new Promise<void>((resolve) => clock.after(1_000, resolve))
      const number = Number(after) + 1
      const same = { user: '', address: '', protocol: 5, node: null, detachedAtMs: null }
      return { heads: [{ ...same, inbox: String(number), queuedMessages: number }], next: String(number) }
    }
    const nodes = { all: async () => ({ answers: [], silent: [{ node: 'n2', error: 'it is dead' }] }) }
    return {
      world,
      pages,
      search: new SessionSearch({ clock, nodes, inbox: { list } } as unknown as SessionSearchOptions),
    }
  }

  test('stops, marks the ranking as partial, and shares its result for at most 10 s', async () => {
    const { world, pages, search } = setUp()
    const both = Promise.all([search.search(acme, ranking), search.search(acme, ranking)])
    await world.run(10_000)
    const [first, second] = await both
    expect(first).toMatchObject({
      sessions: [{ client: '8' }, { client: '7' }],
      complete: false,
      silent: [{ node: 'n2' }],
    })
    expect([second, await search.search(acme, ranking)]).toEqual([first, first])
    expect(pages).toHaveLength(8)
    await world.run(9_000)
    await Promise.all([search.search(acme, ranking), world.run(10_000)])
    expect(pages).toHaveLength(16)
  })

  test('keeps scans for the operator when tenants use all of theirs', async () => {
    const { world, search } = setUp()
    const scans = ['a', 'b', 'c', 'd', 'e'].flatMap((tenant) =>
      [1, 2, 3, 4].map((limit) => search.search(tenant as TenantId, { ...ranking, limit })),
    )
    const outcomes = Promise.allSettled([...scans, search.search(acme, ranking, { key: 'ops', isOperator: true })])
    await world.run(10_000)
    const admitted = (await outcomes).map(({ status }) => (status === 'fulfilled' ? 'y' : '-')).join('')
    expect(admitted).toBe('yyyyyy--y---y-------y')
  })

  test('returns a cursor if nothing matched, and limits the scans of one tenant', async () => {
    const { world, search } = setUp()
    const find = (tenant: string, text: string) =>
      search.search(tenant as TenantId, { ...ranking, sort: 'client', filter: { ...filter, text } })
    const running = Promise.all([...['a', 'b', 'c', 'd'].map((text) => find('acme', text)), find('globex', 'a')])
    await expect(find('acme', 'e')).rejects.toMatchObject({ code: 'OVERLOADED' })
    await world.run(10_000)
    expect(await running).toMatchObject(Array(5).fill({ sessions: [], next: '8' }))
  })
})
