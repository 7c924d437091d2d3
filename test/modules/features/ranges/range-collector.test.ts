import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { NodeClient } from '../../../../src/features/cluster/node-service/client.ts'
import { replicasToProto } from '../../../../src/features/cluster/node-service/messages.ts'
import { PAGE_MAX, RangeCollector } from '../../../../src/features/ranges/range-collector.ts'
import type { ReplicaReportPage } from '../../../../src/features/ranges/views.ts'
import { RULES } from '../../../../src/kv/balance/index.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { InProcessServices } from '../../rpc/service-rig.ts'
import { serveNode } from '../cluster/node-service-rig.ts'

function member(name: string, given: Partial<Member> = {}): Member {
  return {
    name,
    id: `id-${name}` as NodeId,
    address: '',
    rpc: null,
    state: 'alive',
    since: '',
    version: '',
    zone: null,
    roles: [],
    incarnation: 1,
    self: name === 'n1',
    ...given,
  }
}

const EMPTY: ReplicaReportPage = { ranges: [], more: false }

function gatherOf(members: Member[], answer: (to: string) => Promise<ReplicaReportPage>) {
  const services = new InProcessServices(() => members)
  const hub = services.hub('id-n1')
  for (const { id } of members.slice(1))
    serveNode(services.hub(id), {}).listLocalReplicas = async () => replicasToProto(await answer(id))
  const world = new World({ seed: 1 })
  const collector = new RangeCollector({
    nodes: new NodeClient(hub),
    members: () => members,
    names: new NodeNames(() => members),
    ranges: () => [],
    gossiped: () => [],
    clusterState: () => ({ self: null, stores: [], ranges: [] }),
    rules: () => RULES,
    clock: world.clock,
  })
  serveNode(hub, { collector })
  return { world, collector }
}

test('nodes that do not respond are listed by name, and the query still succeeds', async () => {
  const members = [
    ...[member('n1'), member('n2'), member('n3'), member('n4', { state: 'dead' }), member('n5', { state: 'left' })],
    member('n6', { state: 'suspect' }),
  ]
  const { world, collector } = gatherOf(members, async (to) => {
    if (to === 'id-n2') throw new BrokerError('TIMEOUT', 'No answer from node "id-n2"')
    if (to === 'id-n6') throw new BrokerError('UNAVAILABLE', 'It is stopping')
    return EMPTY
  })
  const { nodes, ranges, next } = await collector.list({ service: null, id: null, after: '', limit: 10 })
  expect(nodes.map(({ name, error }) => [name, error])).toEqual([
    ['n1', null],
    ['n2', 'No answer from node "n2"'],
    ['n3', null],
    ['n4', 'it is dead'],
    ['n6', 'It is stopping'],
  ])
  expect([ranges, next]).toEqual([[], null])
  await expect(world.resolve(collector.range('dist-1'))).rejects.toMatchObject({
    code: 'UNAVAILABLE',
    message: 'Cannot find range "dist-1": no response from n2, n4, n6; retry later',
  })
})

test('a range is not found once a stalled node has responded', async () => {
  const { world, collector } = gatherOf([member('n1'), member('n2')], async () => {
    if (world.elapsedMs < 5_000) throw new BrokerError('TIMEOUT', 'No response')
    return EMPTY
  })
  await expect(world.resolve(collector.range('dist-1'))).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(world.elapsedMs).toBeGreaterThanOrEqual(5_000)
})

test("the page size of another node's query is clamped", () => {
  const { collector } = gatherOf([member('n1')], async () => EMPTY)
  for (const limit of [PAGE_MAX + 1, -1, 0])
    expect(collector.localReplicas({ service: null, id: null, after: '', limit })).toEqual(EMPTY)
})

test('nodes are found by name or id', () => {
  const names = new NodeNames(() => [
    member('n1'),
    member('twin', { id: 'a' as NodeId, state: 'dead' }),
    member('twin', { id: 'b' as NodeId }),
  ])
  expect([names.find('n1'), names.find('id-n1'), names.find('b')]).toEqual(['id-n1', 'id-n1', 'b'])
  const long = new NodeNames(() =>
    ['2c41d86b-1', '2c41d86b-2', 'e07a5f39-3'].map((id) => member('n', { id: id as NodeId })),
  )
  // The id prefix that `flockmq members` shows.
  expect(long.find('e07a5f39')).toBe('e07a5f39-3')
  expect(() => long.find('2c41d86b')).toThrow(
    '2 nodes have the name "2c41d86b": give the id, one of 2c41d86b-1 (alive), ',
  )
  expect(() => long.find('e07a')).toThrow('Unknown node "e07a"')
  expect(() => names.find('twin')).toThrow('2 nodes have the name "twin": give the id, one of a (dead), b (alive)')
  expect(() => names.find('n9')).toThrow('Unknown node "n9"; the nodes are n1, twin')
  expect([names.of('id-n1'), names.of('?')]).toEqual(['n1', '?'])
  expect([names.of('a'), long.replaceIds('e07a5f39-3 leads')]).toEqual(['twin (a)', 'n (e07a5f39) leads'])
  // A node that has left frees its name for a new node.
  const heirs = new NodeNames(() => [
    member('n', { id: 'old' as NodeId, state: 'left' }),
    member('n', { id: 'new' as NodeId }),
  ])
  expect([heirs.of('old'), heirs.of('new')]).toEqual(['n (old)', 'n'])
})
