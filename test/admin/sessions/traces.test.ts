import { describe, expect, test } from 'vitest'
import { Trace, type TraceWish } from '../../../src/admin/sessions/trace.ts'
import { Traces } from '../../../src/admin/sessions/traces.ts'
import type { ApiRequest, EventSink } from '../../../src/api/index.ts'
import { watchRoutes } from '../../../src/api/v1/diagnostics.ts'
import type { TenantId } from '../../../src/base/ids.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { EventBus } from '../../../src/events/event-bus.ts'
import type { OpenSessions } from '../../../src/mqtt/index.ts'
import type { BrokerEvent } from '../../../src/plugin/index.ts'
import { World } from '../../sim/world.ts'
import { flock } from './local-cluster.ts'

const acme = 'acme' as TenantId
const nobody: TraceWish = { client: null, topic: null, address: null }

const event = (clientId: string, detail: BrokerEvent['detail'] = {}): BrokerEvent => ({
  ...{ type: 'publish.acknowledged', tenant: acme, clientId, timeMs: 0, reasonCode: 0, detail },
})

/** Clients whose events a trace has kept. */
function heard(wish: Partial<TraceWish>, events: BrokerEvent[], clients: string[] = []): string[] {
  const trace = new Trace(acme, { ...nobody, ...wish }, { clients })
  for (const each of events) trace.report(each)
  return trace.read(0, 100).events.map(({ clientId }) => clientId)
}

describe('what one node keeps of a trace', () => {
  test('a client, and never one of another tenant', () => {
    const other = { ...event('a'), tenant: 'other' as TenantId }
    expect(heard({ client: 'a' }, [event('a'), event('b'), other, event('a')])).toEqual(['a', 'a'])
  })

  test('topics that match, and subscriptions of just that filter', () => {
    const events = [event('a', { topic: 'x/1' }), event('b', { topic: 'y' }), event('c', { filter: 'x/+' }), event('d')]
    expect(heard({ topic: 'x/+' }, events)).toEqual(['a', 'c'])
    expect(heard({ topic: 'x/+', client: 'c' }, events)).toEqual(['c'])
    // What has no topic is told as an empty one, and matches nothing.
    expect(heard({ topic: '#' }, [event('a', { topic: '' })])).toEqual([])
  })

  test('an address: who is connected from there, and who comes', () => {
    const events = [event('old'), event('new'), event('new', { address: '::1' }), event('new'), event('x')]
    expect(heard({ address: '::1' }, events, ['old'])).toEqual(['old', 'new', 'new'])
  })

  test('the last ones, when there are too many; how many were lost is told', () => {
    const trace = new Trace(acme, { ...nobody, client: 'a' }, { beganMs: 1_000 })
    for (let i = 0; i < 12_000; i++) trace.report(event('a', { topic: String(i) }))
    const { events, lost } = trace.read(0, 10_000)
    expect(events.length).toBeLessThanOrEqual(5_000)
    expect(events.length + lost).toBe(12_000)
    expect(events.at(-1)!.detail).toEqual({ topic: '11999' })
    expect(trace.read(events[0]!.sequence, 2)).toEqual({ events: events.slice(1, 3), lost: 0 })
    expect(trace.read(events.at(-1)!.sequence, 2)).toEqual({ events: [], lost: 0 })
    for (let i = 0; i < 100; i++) trace.report(event('a', { topic: 'x'.repeat(60_000) }))
    expect(trace.read(0, 10_000).events.length).toBeLessThan(50)
  })
})

/** Nodes that trace, and their events. */
function world(...names: string[]) {
  const sim = new World({ seed: 1 })
  const { clock, random } = sim
  const nodes = flock(...names).map((node) => {
    const events = new EventBus({ clock, logger: silentLogger })
    const sessions = { at: () => ['here'] } as unknown as OpenSessions
    const { control, everywhere } = node
    return { node, events, traces: new Traces({ control, everywhere, sessions, events, clock, random }) }
  })
  const publish = async (index: number, client: string, topic: string) => {
    nodes[index]!.events.report('publish.acknowledged', acme, client, 0, { topic })
    await sim.run(1)
  }
  return { sim, nodes, publish }
}

describe('traces of all nodes', () => {
  test('any node tells what all have heard, in order, and goes on from there', async () => {
    const { nodes, publish } = world('n1', 'n2')
    const { id } = await nodes[0]!.traces.begin(acme, { ...nobody, client: 'a' }, 60)
    for (let i = 0; i < 6; i++) await publish(i % 2, i === 3 ? 'b' : 'a', String(i))
    const told: string[] = []
    let after = ''
    for (const limit of [2, 2, 2]) {
      const page = await nodes[1]!.traces.read(acme, id, { after, limit })
      told.push(...page.events.map(({ node, detail }) => `${node} ${detail.topic}`))
      expect(page).toMatchObject({ id, client: 'a', lost: 0, silent: [] })
      after = page.next!
    }
    expect(told).toEqual(['n1 0', 'n2 1', 'n1 2', 'n1 4', 'n2 5'])
    await publish(0, 'a', 'later')
    const { events } = await nodes[0]!.traces.read(acme, id, { after, limit: 9 })
    expect(events).toMatchObject([{ type: 'publish.acknowledged', clientId: 'a', detail: { topic: 'later' } }])
  })

  test('a node that was away when it began takes part from the next look on', async () => {
    const { nodes, publish } = world('n1', 'n2')
    nodes[1]!.node.up = false
    const { id, silent } = await nodes[0]!.traces.begin(acme, { ...nobody, client: 'a' }, 60)
    expect(silent).toMatchObject([{ node: 'n2' }])
    nodes[1]!.node.up = true
    await publish(1, 'a', 'unheard')
    const { next } = await nodes[0]!.traces.read(acme, id, { after: '', limit: 9 })
    await publish(1, 'a', 'heard')
    const { events, lost } = await nodes[0]!.traces.read(acme, id, { after: next!, limit: 9 })
    expect(events.map(({ detail }) => detail.topic)).toEqual(['heard'])
    expect(lost).toBe(0)
  })

  test('a node that does not answer is named: to who reads, also a stream, and to who ends it', async () => {
    const { sim, nodes, publish } = world('n1', 'n2')
    const { traces } = nodes[0]!
    const { id } = await traces.begin(acme, { ...nobody, client: 'a' }, 60)
    const parts = { traces, clock: sim.clock } as Parameters<typeof watchRoutes>[0]
    const route = watchRoutes(parts).find(({ path }) => path.endsWith('/:id/events'))!
    if (!('stream' in route)) throw new Error('It is a stream')
    const told: string[] = []
    const sink: EventSink = {
      send: (event, data) => told.push(`${event} ${JSON.stringify(data)}`) > 0,
      room: async () => {},
      end: () => {},
    }
    const stop = await route.stream({ params: { tenant: 'acme', id } } as unknown as ApiRequest, sink)
    nodes[1]!.node.up = false
    await sim.run(2_000)
    nodes[1]!.node.up = true
    await sim.run(2_000)
    await publish(1, 'a', 'x')
    await sim.run(2_000)
    expect(told).toEqual([
      'silent {"nodes":[{"node":"n2","error":"it is away"}]}',
      'silent {"nodes":[]}',
      expect.stringMatching(/^event .*"node":"n2"/),
    ])
    stop()
    nodes[1]!.node.up = false
    expect(await traces.end(acme, id)).toMatchObject({ id, silent: [{ node: 'n2' }] })
    await expect(traces.end(acme, id)).rejects.toThrow(`There is no trace "${id}", as far as is known without n2`)
  })

  test('it ends by itself, can be read for some minutes, and is forgotten', async () => {
    const { sim, nodes, publish } = world('n1')
    const { traces, events } = nodes[0]!
    const { id } = await traces.begin(acme, { ...nobody, address: '::1' }, 60)
    await publish(0, 'here', 'heard')
    await sim.run(60_000)
    expect(events.enabled('publish.acknowledged')).toBe(false)
    const page = await traces.read(acme, id, { after: '', limit: 9 })
    expect(page.events.map(({ detail }) => detail.topic)).toEqual(['heard'])
    expect(page.next).toBeNull()
    expect((await traces.list(acme)).traces.map((each) => each.id)).toEqual([id])
    await sim.run(300_000)
    await expect(traces.read(acme, id, { after: '', limit: 9 })).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })

  test('another tenant neither sees nor ends it; its own ends it everywhere', async () => {
    const { nodes } = world('n1', 'n2')
    const { id } = await nodes[0]!.traces.begin(acme, { ...nobody, client: 'a' }, 60)
    const { traces, events } = nodes[1]!
    const other = 'other' as TenantId
    expect(await traces.list(other)).toEqual({ traces: [], silent: [] })
    await expect(traces.read(other, id, { after: '', limit: 9 })).rejects.toMatchObject({ code: 'NOT_FOUND' })
    await expect(traces.end(other, id)).rejects.toMatchObject({ code: 'NOT_FOUND' })
    expect(events.enabled('client.connected')).toBe(true)
    await traces.end(acme, id)
    expect(events.enabled('client.connected')).toBe(false)
    expect(nodes[0]!.events.enabled('client.connected')).toBe(false)
  })

  test('a tenant that has them all leaves room for others', async () => {
    const { nodes } = world('n1', 'n2')
    const { traces } = nodes[0]!
    const wish = { ...nobody, client: 'a' }
    const begin = (tenant: string, seconds: number) => traces.begin(tenant as TenantId, wish, seconds)
    const count = async (tenant: string) => (await nodes[1]!.traces.list(tenant as TenantId)).traces.length
    const first = await begin('acme', 50)
    for (let i = 0; i < 15; i++) await begin('acme', 60)
    for (let i = 0; i < 8; i++) await begin('other', 60)
    await expect(begin('other', 60)).rejects.toMatchObject({ code: 'OVERLOADED' })
    await expect(begin('acme', 60)).rejects.toMatchObject({ code: 'OVERLOADED' })
    expect([await count('acme'), await count('other')]).toEqual([8, 8])
    await expect(traces.end(acme, first.id)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })

  test('there are so many at a time, and a cursor is one of its own', async () => {
    const { nodes } = world('n1')
    const { traces } = nodes[0]!
    const wish = { ...nobody, client: 'a' }
    for (let i = 0; i < 16; i++) await traces.begin(acme, wish, 60)
    await expect(traces.begin(acme, wish, 60)).rejects.toMatchObject({ code: 'OVERLOADED' })
    const { id } = (await traces.list(acme)).traces[0]!
    for (const after of ['x', 'bnVsbA', 'eyJhIjoieCJ9']) {
      await expect(traces.read(acme, id, { after, limit: 9 })).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    }
  })
})
