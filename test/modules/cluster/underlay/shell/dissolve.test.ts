import { expect, test } from 'vitest'
import { until } from '../../../../support/wait.ts'
import { RealCluster, using } from './real-cluster.ts'

test('a node that declines to dissolve keeps its cluster, and others can join it', async () => {
  await using(RealCluster.of(2), async ({ hosts: [older, kept] }) => {
    await older!.start()
    kept!.options = { ...kept!.options, dissolve: async () => false }
    await kept!.start()
    const { id } = kept!.node.cluster!
    await kept!.stop()
    kept!.options = { ...kept!.options, seeds: [older!.node.self.address] }
    await kept!.start()
    await until('the other node joins it', () => older!.sees(kept!) === 'alive' && kept!.sees(older!) === 'alive')
    expect(kept!.noticesOf('dissolve')).toHaveLength(1)
    expect(kept!.node.cluster!.id).toBe(id)
    expect(older!.node.cluster!.id).toBe(id)
  })
})
