import { expect, test } from 'vitest'
import type { NodeStatus } from '../../../src/features/cluster/node-service/status.ts'
import type { ClusterOverview } from '../../../src/features/overview/monitor.ts'
import { using } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'

test('no report tolerates more failures than the nodes that it shows as up', { tags: ['long'] }, async () => {
  await using(async (fleet) => {
    const [first, ...others] = await fleet.star(3)
    const contradictions: object[] = []
    /** Polls both reports until they show `expected` nodes, and checks every response on the way. */
    const watch = (expected: number) => {
      const check = (up: number, tolerance: ClusterOverview['tolerance']) => {
        if ((up < 3 && tolerance.nodeFailures > 0) || (up < 2 && tolerance.rangesWithoutQuorum === 0))
          contradictions.push({ up, tolerance })
        return up === expected && (up < 3 || tolerance.nodeFailures === 1)
      }
      return Promise.all([
        until(async () => {
          const { nodes, tolerance } = await first!.call<ClusterOverview>('GET', '/overview')
          return check(nodes.filter(({ health, slow }) => health !== null || slow !== null).length, tolerance)
        }),
        until(async () => {
          const { cluster, tolerance } = await first!.call<NodeStatus>('GET', '/status')
          return check(cluster.alive, tolerance!)
        }),
      ])
    }
    await fleet.replicated(3)
    await watch(3)
    await others[0]!.paused(() => watch(2))
    await watch(3)
    await Promise.all(others.map((node) => node.kill()))
    await watch(1)
    expect(contradictions).toEqual([])
  })
})
