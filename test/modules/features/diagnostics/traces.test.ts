import { describe, expect, test } from 'vitest'
import type { ApiRequest, EventSink } from '../../../../src/api/index.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { EventBus } from '../../../../src/events/event-bus.ts'
import { LocalTraces } from '../../../../src/features/diagnostics/local-traces.ts'
import { diagnosticRoutes } from '../../../../src/features/diagnostics/routes.ts'
import { DIAGNOSTICS_SERVICE, diagnosticsClient } from '../../../../src/features/diagnostics/service/client.ts'
import { type DiagnosticsParts, DiagnosticsServer } from '../../../../src/features/diagnostics/service/server.ts'
import { Trace, type TraceFilter } from '../../../../src/features/diagnostics/trace.ts'
import { Traces } from '../../../../src/features/diagnostics/traces.ts'
import type { OpenSessions } from '../../../../src/mqtt/index.ts'
import type { BrokerEvent } from '../../../../src/plugin/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { localAdminCluster } from '../clients/local-cluster.ts'

const acme = 'acme' as TenantId
const noFilter: TraceFilter = { client: null, topic: null, address: null }

const event = (clientId: string, detail: BrokerEvent['detail'] = {}): BrokerEvent => ({
  type: 'publish.acknowledged',
  tenant: acme,
  clientId,
  timeMs: 0,
  reasonCode: 0,
  detail,
})

/** Returns the client ids of the events that a trace records. */
function heard(filter: Partial<TraceFilter>, events: BrokerEvent[], clients: string[] = []): string[] {
  const trace = new Trace(acme, { ...noFilter, ...filter }, { clients })
  for (const each of events) trace.report(each)
  return trace.read(0, 100).events.map(({ clientId }) => clientId)
}

describe('a trace on one node', () => {
  test('matches a client id, only within its tenant', () => {
    const other = { ...event('a'), tenant: 'other' as TenantId }
    expect(heard({ client: 'a' }, [event('a'), event('b'), other, event('a')])).toEqual(['a', 'a'])
  })

  test('matches topics by filter, and subscriptions to exactly that filter', () => {
    const events = [event('a', { topic: 'x/1' }), event('b', { topic: 'y' }), event('c', { filter: 'x/+' }), event('d')]
    expect(heard({ topic: 'x/+' }, events)).toEqual(['a', 'c'])
    expect(heard({ topic: 'x/+', client: 'c' }, events)).toEqual(['c'])
    // An event without a topic carries an empty one, which matches nothing.
    expect(heard({ topic: '#' }, [event('a', { topic: '' })])).toEqual([])
  })

  test('matches an address, for connected and newly connecting clients', () => {
    const events = [event('old'), event('new'), event('new', { address: '::1' }), event('new'), event('x')]
    expect(heard({ address: '::1' }, events, ['old'])).toEqual(['old', 'new', 'new'])
  })

  test('keeps the newest events when full, and counts the lost ones', () => {
    const trace = new Trace(acme, { ...noFilter, client: 'a' }, { beganMs: 1_000 })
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

/** Creates nodes with a trace service and an event bus each. */
function world(...names: string[]) {
  const sim = new World({ seed: 1 })
  const { clock, random } = sim
  const nodes = localAdminCluster(...names).map((node) => {
    const events = new EventBus({ clock, logger: silentLogger })
    const sessions = { at: () => ['here'] } as unknown as OpenSessions
    const nodes = diagnosticsClient(node.services)
    const parts = { self: nodes.self, traces: new LocalTraces({ sessions, events, clock }) } as DiagnosticsParts
    node.services.serve(DIAGNOSTICS_SERVICE, new DiagnosticsServer(parts))
    return { node, events, traces: new Traces({ nodes, clock, random }) }
  })
  const publish = async (index: number, client: string, topic: string) => {
    nodes[index]!.events.report('publish.acknowledged', acme, client, 0, { topic })
    await sim.run(1)
  }
  return { sim, nodes, publish }
}

describe('cluster-wide traces', () => {
  test('any node returns the events of all nodes in order, and continues from the cursor', async () => {
    const { nodes, publish } = world('n1', 'n2')
    const { id } = await nodes[0]!.traces.begin(acme, { ...noFilter, client: 'a' }, 60)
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

  test('a node that was down at the start joins the trace at the next read', async () => {
    const { nodes, publish } = world('n1', 'n2')
    nodes[1]!.node.up = false
    const { id, silent } = await nodes[0]!.traces.begin(acme, { ...noFilter, client: 'a' }, 60)
    expect(silent).toMatchObject([{ node: 'n2' }])
    nodes[1]!.node.up = true
    await publish(1, 'a', 'unheard')
    const { next } = await nodes[0]!.traces.read(acme, id, { after: '', limit: 9 })
    await publish(1, 'a', 'heard')
    const { events, lost } = await nodes[0]!.traces.read(acme, id, { after: next!, limit: 9 })
    expect(events.map(({ detail }) => detail.topic)).toEqual(['heard'])
    expect(lost).toBe(0)
  })

  test('a read does not restart a trace that one node has deleted and another has not yet', async () => {
    const { nodes } = world('n1', 'n2')
    const { traces } = nodes[0]!
    const { id } = await traces.begin(acme, { ...noFilter, client: 'a' }, 60)
    nodes[1]!.node.up = false
    await traces.end(acme, id)
    nodes[1]!.node.up = true
    await traces.read(acme, id, { after: '', limit: 9 })
    expect(nodes[0]!.events.enabled('publish.acknowledged')).toBe(false)
    await traces.end(acme, id)
    expect((await traces.list(acme)).traces).toEqual([])
  })

  test('an unresponsive node is reported by reads, streams and deletion', async () => {
    const { sim, nodes, publish } = world('n1', 'n2')
    const { traces } = nodes[0]!
    const { id } = await traces.begin(acme, { ...noFilter, client: 'a' }, 60)
    const parts = { traces, clock: sim.clock } as Parameters<typeof diagnosticRoutes>[0]
    const route = diagnosticRoutes(parts).find(({ path }) => path.endsWith('/:id/events'))!
    if (!('stream' in route)) throw new Error('It is a stream')
    const told: string[] = []
    const sink: EventSink = {
      send: (event, data) => told.push(`${event} ${JSON.stringify(data)}`) > 0,
      waitForDrain: async () => {},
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
    const unavailable = { code: 'UNAVAILABLE', message: expect.stringContaining('no response from n2') }
    await expect(sim.resolve(traces.end(acme, id))).rejects.toMatchObject(unavailable)
    await expect(sim.resolve(traces.read(acme, id, { after: '', limit: 9 }))).rejects.toMatchObject(unavailable)
    sim.clock.after(5_000, () => (nodes[1]!.node.up = true))
    expect(await sim.resolve(traces.end(acme, id))).toEqual({ id, silent: [] })
    await expect(traces.end(acme, id)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })

  test('a start, the last page and a deletion wait for a slow node', async () => {
    const { sim, nodes, publish } = world('n1')
    const { traces, node } = nodes[0]!
    node.takesMs = { beginTrace: 2_000, readTrace: 2_000, endTrace: 2_000 }
    const { id } = await sim.resolve(traces.begin(acme, { ...noFilter, client: 'a' }, 60))
    await publish(0, 'a', 'x')
    expect((await sim.resolve(traces.read(acme, id, { after: '', limit: 9 }))).events).toHaveLength(1)
    expect(await traces.end(acme, id)).toEqual({ id, silent: [] })

    const pair = world('n1', 'n2')
    const begun = await pair.nodes[0]!.traces.begin(acme, { ...noFilter, client: 'a' }, 60)
    await pair.publish(1, 'a', 'late')
    pair.nodes[1]!.node.takesMs = { readTrace: 4_000 }
    await pair.sim.run(60_000)
    const last = await pair.nodes[0]!.traces.read(acme, begun.id, { after: '', limit: 9 })
    expect(last).toMatchObject({ events: [{ node: 'n2' }], next: null, silent: [] })
  })

  test('a trace expires, stays readable for a few minutes, and is then deleted', async () => {
    const { sim, nodes, publish } = world('n1')
    const { traces, events } = nodes[0]!
    const { id } = await traces.begin(acme, { ...noFilter, address: '::1' }, 60)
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

  test('another tenant cannot read or delete a trace; its owner deletes it on all nodes', async () => {
    const { nodes } = world('n1', 'n2')
    const { id } = await nodes[0]!.traces.begin(acme, { ...noFilter, client: 'a' }, 60)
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

  test('a tenant that uses all trace slots loses one to another tenant', async () => {
    const { nodes } = world('n1', 'n2')
    const { traces } = nodes[0]!
    const filter = { ...noFilter, client: 'a' }
    const begin = (tenant: string, seconds: number) => traces.begin(tenant as TenantId, filter, seconds)
    const count = async (tenant: string) => (await nodes[1]!.traces.list(tenant as TenantId)).traces.length
    const first = await begin('acme', 50)
    for (let i = 0; i < 15; i++) await begin('acme', 60)
    for (let i = 0; i < 8; i++) await begin('other', 60)
    await expect(begin('other', 60)).rejects.toMatchObject({ code: 'OVERLOADED' })
    await expect(begin('acme', 60)).rejects.toMatchObject({ code: 'OVERLOADED' })
    expect([await count('acme'), await count('other')]).toEqual([8, 8])
    await expect(traces.end(acme, first.id)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  })

  test("tenants' tokens leave four traces for operators", async () => {
    const { traces } = world('n1', 'n2').nodes[0]!
    const begin = (byTenantToken: boolean) => traces.begin(acme, { ...noFilter, client: 'a' }, 60, byTenantToken)
    for (let i = 0; i < 12; i++) await begin(true)
    await expect(begin(true)).rejects.toMatchObject({ code: 'OVERLOADED' })
    for (let i = 0; i < 4; i++) expect((await begin(false)).silent).toEqual([])
    expect((await traces.list(acme)).traces).toHaveLength(16)
  })

  test('a trace ends on all nodes with its token, and deleted traces are not watched', async () => {
    const { sim, nodes } = world('n1', 'n2')
    const { traces } = nodes[0]!
    const watches = new Set<() => void>()
    const watch = (onRevoked: () => void) => {
      watches.add(onRevoked)
      return () => void watches.delete(onRevoked)
    }
    const begin = async () => {
      const { id } = await traces.begin(acme, { ...noFilter, client: 'a' }, 60)
      await traces.endWith({ isValid: () => true, watch }, acme, id, 60)
      return id
    }
    await begin()
    for (let i = 0; i < 40; i++) await nodes[1]!.traces.end(acme, await begin())
    expect(watches.size).toBeLessThanOrEqual(17)
    expect((await nodes[1]!.traces.list(acme)).traces).toHaveLength(1)
    for (const onRevoked of watches) onRevoked()
    await sim.run(1)
    expect([(await nodes[1]!.traces.list(acme)).traces, watches.size]).toEqual([[], 0])
  })

  test('the number of traces is limited, and invalid cursors are rejected', async () => {
    const { nodes } = world('n1')
    const { traces } = nodes[0]!
    const filter = { ...noFilter, client: 'a' }
    for (let i = 0; i < 16; i++) await traces.begin(acme, filter, 60)
    await expect(traces.begin(acme, filter, 60)).rejects.toMatchObject({ code: 'OVERLOADED' })
    const { id } = (await traces.list(acme)).traces[0]!
    for (const after of ['x', 'bnVsbA', 'eyJhIjoieCJ9']) {
      await expect(traces.read(acme, id, { after, limit: 9 })).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    }
  })
})
