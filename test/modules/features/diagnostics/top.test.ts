import { expect, test } from 'vitest'
import { Scheduler } from '../../../../src/base/scheduling/scheduler.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { formatTop } from '../../../../src/features/diagnostics/cli/top.ts'
import { TopClients } from '../../../../src/features/diagnostics/top.ts'
import { type BusyQuery, findBusy, type SamplingDependencies } from '../../../../src/mqtt/metrics/top-clients.ts'
import { TrafficCounters } from '../../../../src/mqtt/metrics/traffic-counters.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { localAdminCluster, serveMqtt } from '../clients/local-cluster.ts'

const acme = 'acme' as TenantId

/** A fake broker whose connections are only counters. */
function fakeBroker(...clients: [tenant: string, clientId: string][]) {
  const sim = new World({ seed: 1 })
  const connections = clients.map(([tenant, clientId]) => {
    return { tenant, clientId, readBytes: 1_000, lostMessages: 1_000, heldBytes: 0, writtenBytes: 1_000 }
  })
  const traffic = new Map(clients.map(([tenant]) => [tenant, new TrafficCounters()]))
  const parts = {
    clock: sim.clock,
    scheduler: new Scheduler(sim),
    traffic: { tenants: () => traffic },
  } as unknown as SamplingDependencies
  const look = async (query: Partial<BusyQuery>, meanwhile: () => void) => {
    sim.clock.after(500, meanwhile)
    return sim.resolve(findBusy(connections, parts, { tenant: null, limit: 10, ms: 2_000, ...query }))
  }
  return { connections, traffic, look }
}

test('busy clients are ranked by current bytes, slow ones by drops and backlog', async () => {
  const { connections, traffic, look } = fakeBroker(
    ['acme', 'idle'],
    ['acme', 'busy'],
    ['acme', 'slow'],
    ['other', 'lost'],
  )
  const [, busy, slow, lost] = connections
  const meanwhile = () => {
    busy!.readBytes += 4_000
    slow!.writtenBytes += 200
    Object.assign(slow!, { heldBytes: 50_000 })
    lost!.lostMessages += 2
    traffic.get('acme')!.received[1]! += 6
  }
  const all = await look({}, meanwhile)
  expect(all.clients.map(({ client, bytesIn, bytesOut }) => [client, bytesIn, bytesOut])).toEqual([
    ['busy', 2_000, 0],
    ['slow', 0, 100],
    ['lost', 0, 0],
  ])
  expect(all.slow.map(({ client, lost, waitingBytes }) => [client, lost, waitingBytes])).toEqual([
    ['lost', 1, 0],
    ['slow', 0, 50_000],
  ])
  expect(all.tenants.map(({ tenant, messagesIn }) => [tenant, messagesIn])).toEqual([
    ['acme', 3],
    ['other', 0],
  ])
  const few = await look({ tenant: acme, limit: 1 }, meanwhile)
  expect(few.clients.map(({ client }) => client)).toEqual(['busy'])
  expect(few.slow.map(({ client }) => client)).toEqual(['slow'])
  expect(few.tenants.map(({ tenant }) => tenant)).toEqual(['acme'])
})

test('merges the busiest clients of all nodes and sums tenants', async () => {
  const nodes = localAdminCluster('n1', 'n2')
  const tops = nodes.map((node, index) => {
    const client = {
      tenant: 'acme',
      client: `c${index}`,
      bytesIn: 1_024 * (index + 1),
      bytesOut: 0,
      waitingBytes: 0,
      lost: 0,
    }
    const tenants = [{ tenant: 'acme', connections: 5, messagesIn: 10, messagesOut: 0.4 }]
    const sessions = { busiest: async () => ({ clients: [client], slow: [], tenants }) }
    return new TopClients(serveMqtt(node, sessions))
  })
  expect(formatTop(await tops[0]!.sample(null, 5))).toBe(
    [
      'TENANT  CONNECTIONS  IN/S  OUT/S',
      'acme             10    20      1',
      '',
      'BUSY CLIENT  TENANT  NODE         IN    OUT  WAITING  LOST/S',
      'c1           acme    n2    2.0 KiB/s  0 B/s      0 B       0',
      'c0           acme    n1    1.0 KiB/s  0 B/s      0 B       0',
      '',
    ].join('\n'),
  )
  expect((await tops[0]!.sample(null, 1)).clients).toMatchObject([{ client: 'c1', node: 'n2' }])
  nodes[1]!.up = false
  expect(formatTop(await tops[0]!.sample(null, 5))).toMatch(/\nnode n2 did not respond: it is away\n$/)
})
