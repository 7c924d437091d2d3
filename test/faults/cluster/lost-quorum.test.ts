import { expect, test } from 'vitest'
import type { Health } from '../../../src/cluster/health.ts'
import type { RangeList } from '../../../src/features/ranges/views.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const healthOf = (node: NodeProcess) => node.get('/readyz') as Promise<Health>
const tolerated = (node: NodeProcess) => node.metric('flockmq_cluster_tolerated_node_failures')

test('two of five nodes crash: the others stay in the balancer, and no command destroys the range', async () => {
  await using(async (fleet) => {
    const nodes = await fleet.star(5, ['--set', 'store.engine=auto'])
    await fleet.waitUntilFormed()
    const [first] = nodes as [NodeProcess]
    const votersOf = async (service: string) => {
      const { ranges } = (await first.get(`/api/v1/ranges?service=${service}`)) as RangeList
      const voters = ranges[0]!.replicas.filter(({ kind, note }) => kind === 'voter' && note === 'ok')
      return nodes.filter(({ name }) => voters.some(({ node }) => node === name))
    }
    await until(
      'the default replicas',
      async () => (await votersOf('cluster')).length === 3 && (await tolerated(first)) === 1,
    )
    await until(async () =>
      expect((await first.run('status')).stdout).toContain(
        'tolerates  1 node failure, limited by the replicas of settings, routes, sessions and queues, retained messages',
      ),
    )

    // One range leaves the home copyset, so that it alone loses its quorum.
    await until(async () => expect((await first.run('status')).stdout).toMatch(/In any split.*balancing {2}finished/s))
    await first.runUntilOk('balancers', 'off', 'range-spread')
    const home = await until(async () => {
      const voters = await votersOf('retain')
      expect(voters).toHaveLength(3)
      return voters as [NodeProcess, NodeProcess, NodeProcess]
    })
    const [survivor, partner, from] = home
    const outsider = nodes.find((node) => !home.includes(node))!
    await first.runUntilOk('ranges', 'move', 'retain-1', '--from', from.name, '--to', outsider.name)
    await until(async () =>
      expect((await first.run('status')).stdout).toContain(
        '(retained messages), because the balancer range-spread is off',
      ),
    )
    const down = [partner, outsider]
    const names = down
      .map(({ name }) => name)
      .sort()
      .join(', ')
    await Promise.all(down.map((node) => node.kill()))
    // Gossip has not declared them dead yet.
    await until(`the refusals advise restarting ${names}`, async () => {
      const refusals = await Promise.all(down.map(({ name }) => survivor.run('decommission', name, '--yes')))
      for (const { code, stderr } of refusals) {
        expect(code).toBe(1)
        expect(stderr).toMatch(/Cannot decommission n\d: .*range "retain-1"/)
      }
      // A running node that does not respond within 3 s is listed too.
      return refusals.every(({ stderr }) => stderr.includes(`Restarting the nodes that are down (${names})`))
    })

    const message = `Range retain-1 has no quorum: 1 of 3 voters reachable (down: ${names})`
    for (const node of nodes.filter(({ up }) => up)) {
      await until(message, async () => (await healthOf(node)).reasons.some((reason) => reason.message === message))
      // A node that is suspected or has a broken link may be unready until the others' reports arrive.
      await until(async () => expect(await healthOf(node)).toMatchObject({ ready: true, degraded: true }))
      await until(async () => expect(await node.metric('flockmq_node_degraded')).toBe(1))
    }
    const status = await survivor.runUntilOk('status', '--json')
    expect(JSON.parse(status.stdout)).toMatchObject({ degraded: true, details: { tolerance: { nodeFailures: 0 } } })

    // Two of the meta range's three voters are still running, so recovering it from a crashed node would fork it.
    const recover = (...args: string[]) => runCli(['recover', down[0]!.data, '--range', 'cluster-1', ...args])
    const refused = await recover('--yes')
    expect(refused).toMatchObject({ code: 1, stdout: expect.stringContaining('CANNOT: it has a quorum') })
    expect(await recover('--force')).toMatchObject({ code: 0, stdout: expect.stringContaining('would be recovered') })

    down[0]!.args = ['--seed', survivor.address, '--set', 'store.engine=auto']
    await down[0]!.start()
    await until('the range heals', async () => !JSON.stringify(await healthOf(survivor)).includes('retain-1'))
  })
})
