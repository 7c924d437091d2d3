import { expect, test } from 'vitest'
import { StorageNodes } from '../../../src/cluster/storage-nodes.ts'
import type { Address, MemberState, StorageNode } from '../../../src/cluster/underlay/core/index.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import { World } from '../../simulation/simulator/world.ts'

function member(name: string, state: MemberState, address: string) {
  return { id: name as NodeId, name, state, address, roles: [] }
}

test('only the host names of missing nodes are resolved, repeatedly, until those nodes return', async () => {
  const world = new World({ seed: 1 })
  const queries: string[] = []
  let published: readonly StorageNode[] = []
  const nodes = new StorageNodes({
    resolve: async ({ host, port }) => [`198.51.100.${queries.push(host)}:${port}`, '127.0.1.1:1'] as Address[],
    publish: (each) => (published = each),
    clock: world.clock,
  })
  const round = async () => {
    world.step()
    await Promise.resolve()
  }
  nodes.update([
    member('beta', 'dead', '192.0.2.1:1'),
    member('alpha', 'alive', '192.0.2.1:1'),
    member('retired', 'left', '192.0.2.3:1'),
    member('4', 'dead', '192.0.2.4:1'),
    member('local', 'dead', '127.0.0.1:1'),
  ])
  for (const address of ['198.51.100.1:1', '198.51.100.2:1']) {
    await round()
    expect(published[0]).toEqual({ name: 'beta', address: null, resolvedAt: [address] })
  }
  nodes.update([member('beta', 'alive', '198.51.100.2:1')])
  await round()
  expect(published).toEqual([{ name: 'beta', address: '198.51.100.2:1' }])
  expect(queries).toEqual(['beta', 'beta'])
})
