/** Deletes a tenant while a node that has its clients is cut off. */

import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { NODE_SERVICE } from '../../../src/features/cluster/node-service/service.ts'
import { DELETIONS_SECTION, NOTICES_SECTION } from '../../../src/kv/meta/tenant-deletions.ts'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, type ScriptedClient } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

const TENANT = 'acme' as TenantId

/** Keeps a node's copy of the metadata from catching up. Returns a function that ends this. */
function withholdMetadata({ node }: Machine): () => void {
  const { store, storeReports } = node!.ranges
  const { id } = storeReports.rangesOf('cluster')[0]!
  const receive = store.receive.bind(store)
  store.receive = (from, packets) =>
    receive(
      from,
      packets.filter((each) => each.type !== 'raft' || each.range !== id || each.message.type !== 'append'),
    )
  return () => {
    store.receive = receive
  }
}

async function lead(it: BrokerWorld, { node, hostId }: Machine): Promise<void> {
  for (const service of ['dist', 'inbox', 'retain'] as const) {
    const { id } = node!.ranges.storeReports.rangesOf(service)[0]!
    for (const other of it.up) other.node!.ranges.store.transfer(id, hostId).catch(() => {})
    await until(it, () => node!.ranges.led(service).length > 0)
  }
}

function publish(client: ScriptedClient, name: string): void {
  for (const retain of [false, true])
    client.send({ cmd: 'publish', topic: `t/${name}`, payload: name, qos: 0, retain, dup: false })
  void client.publish(`t/${name}`, name, { retain: true })
}

test.each(fewerInCi(['leads', 'follows']))(
  'a node that returns with old metadata and %s keeps the two customers apart',
  async (role) => {
    const it = await settledCluster(1, 3)
    const { world } = it
    const [first, second, cutOff] = it.machines as [Machine, Machine, Machine]
    const { admin } = first.node!.admin.deletion
    const has = (section: string) => it.up.some(({ node }) => node!.ranges.meta.state.settings.has(section))
    const filters = ['t/#', '$share/g/t/#']
    await connected(it, first, { id: 'remote', filters })
    const former = [
      await connected(it, cutOff, { id: 'clean', filters }),
      await connected(it, cutOff, { id: 'stored', filters, ...PERSISTENT_SESSION }),
    ]
    const early = await connected(it, cutOff, { id: 'early' })
    const late = await connected(it, cutOff, { id: 'late' })
    const reader = await connected(it, cutOff, { id: 'reader', filters })
    const neighbour = await connected(it, cutOff, { id: 'n', username: 'acme2/u', filters: ['t/#'] })

    it.isolate(cutOff)
    publish(early, 'former')
    await until(it, () => first.node!.gossip.member(cutOff.hostId)?.state === 'dead')
    await world.resolve(admin.start(TENANT, 'ops'))
    await until(it, () => !has(DELETIONS_SECTION))
    const next = [
      await connected(it, first, { id: 'clean', filters }),
      await connected(it, first, { id: 'stored', filters, ...PERSISTENT_SESSION }),
    ]
    publish(next[0]!, 'next')

    const release = withholdMetadata(cutOff)
    it.heal()
    await world.run(5_000)
    if (role === 'leads') await lead(it, cutOff)
    expect([cutOff.node!.dataPlane.parts.states.of(TENANT), late.closed, reader.closed]).toEqual([
      'active',
      false,
      false,
    ])
    const callFirst = ({ node }: Machine, tenant: string) =>
      world.resolve(node!.broker.cluster.services.client(NODE_SERVICE).on(first.hostId).getLocalUsage({ tenant }))
    await expect(callFirst(cutOff, TENANT)).rejects.toThrow('The tenant was deleted')
    await expect(callFirst(cutOff, 'acme2')).resolves.toHaveProperty('used')
    await expect(callFirst(second, TENANT)).resolves.toHaveProperty('used')
    publish(late, 'former')
    for (const filter of ['t/#', '#']) void reader.subscribe(filter)
    expect(await world.resolve(neighbour.publish('t/n', 'kept', { retain: true }))).toMatchObject({ code: 0 })
    await world.run(2_000)
    publish(next[0]!, 'next')
    await world.run(2_000)

    release()
    await until(it, () => !has(NOTICES_SECTION))
    await expect(callFirst(cutOff, TENANT)).resolves.toHaveProperty('used')
    next.push(await connected(it, cutOff, { id: 'newest', filters }))
    await world.resolve(next[2]!.publish('t/last', 'last'))
    await world.run(2_000)
    expect(next.map(({ got }) => new Set(got))).toEqual(next.map(() => new Set(['next', 'last'])))
    for (const { got, closed } of [...former, reader])
      expect([got.filter((text) => text !== 'former'), closed]).toEqual([[], true])
    expect([neighbour.got, neighbour.closed]).toEqual([['kept'], false])
  },
)
