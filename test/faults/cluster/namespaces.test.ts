import { afterAll, beforeAll, expect, test } from 'vitest'
import { builtMain } from '../../support/build.ts'
import { Fleet } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const TOKEN = 'hush'
const reason = Network.unavailableReason()
let fleet: Fleet
let network: Network

beforeAll(async () => {
  if (reason === null) await builtMain()
})

afterAll(async () => {
  await fleet?.end()
  network?.end()
})

test.skipIf(reason !== null)(
  `three nodes in network namespaces survive one-way partitions and heal${reason === null ? '' : ` (skipped: ${reason})`}`,
  async () => {
    network = Network.open(3)
    const set = [`api.token=${TOKEN}`, 'cluster.secret=s', 'plugins.authNone.beyondLoopback=true']
    fleet = new Fleet({ network, token: TOKEN, set })
    const [a, b, c] = (await fleet.star(3)) as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.waitUntilFormed()

    // a cannot reach b, but c can, so indirect probes keep everyone alive.
    network.cut(0, 1)
    const indirectProbes = () => a.metric('flockmq_cluster_probes_indirect_total')
    const before = await indirectProbes()
    await until('a probes b through c', async () => (await indirectProbes()) >= before + 3)
    await fleet.waitUntilFormed()
    for (const node of fleet.nodes) {
      expect(await node.metric('flockmq_cluster_state_changes_total', 'state="dead"')).toBe(0)
    }
    network.join()

    // c can send but receives nothing.
    network.cut(0, 2)
    network.cut(1, 2)
    const isDead = async (target: NodeProcess, to: NodeProcess) => (await to.sees(target))?.state === 'dead'
    await until(
      'c is dead to a and b, and they to c',
      async () => (await isDead(c, a)) && (await isDead(c, b)) && (await isDead(a, c)) && (await isDead(b, c)),
    )
    network.join()
    // The time to heal is checked in simulated time: see test/modules/cluster/underlay/simulation.test.ts.
    for (const { members } of await fleet.agreed()) {
      expect(members.map(({ state }) => state)).toEqual(['alive', 'alive', 'alive'])
    }
  },
)
