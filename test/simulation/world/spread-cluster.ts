import { NodeNames } from '../../../src/cluster/node-names.ts'
import { BalancerAdmin } from '../../../src/features/ranges/balancer-admin.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import type { Machine, Node } from './node.ts'
import { TENANT } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

export const SERVICES = ['dist', 'inbox', 'retain'] as const
/** Prefixes of client ids, filters and topics that each fall into a different range. */
export const THIRDS = ['a', 'k', 't'] as const
const CUTS = ['h', 'p']
const LOOK_MS = 250

/** Returns the node's admin interface to the balancers. */
export function balancerAdminOf({ ranges }: Node): BalancerAdmin {
  return new BalancerAdmin({
    meta: ranges.metaRanges,
    replication: () => ranges.replication,
    now: () => 0,
    state: () => ranges.meta.state,

    rules: () => ranges.rules(),
    clusterState: () => ranges.balanceController.clusterState(null),
    names: new NodeNames(() => []),
  })
}

/**
 * Starts three nodes with three ranges per service, each node leading one. `spare` more machines are created but not
 * started.
 */
export async function spreadCluster(seed: number, spare = 0): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed, nodes: 3 + spare })
  const [first, ...others] = it.machines.slice(0, 3)
  it.start(first!)
  await it.untilReady()
  await setRule(it, 'coolDownMs', '1000')
  for (const service of SERVICES) {
    const keys = CUTS.map((cut) => Buffer.from(`${TENANT}${service === 'retain' ? '\x01' : '\0'}${cut}`))
    await setRule(it, `services.${service}.preSplit`, keys.map((key) => key.toString('hex')).join())
  }
  for (const machine of others) it.start(machine)
  const leadsOneEach = ({ node }: Machine) => SERVICES.every((service) => node!.ranges.led(service).length === 1)
  await until(it, () => it.up.every(leadsOneEach) && led(it).every((range) => votersOf(range).length === 3))
  // New leaders wait until their predecessors' leases have expired.
  await it.world.run(3_000)
  return it
}

export async function setRule(it: BrokerWorld, name: string, value: string): Promise<void> {
  await it.world.resolve(balancerAdminOf(it.up[0]!.node!).set(name, value))
}

/** Returns the ranges with user data that have a leader. */
export function led({ up }: BrokerWorld): RangeDescriptor[] {
  return up.flatMap(({ node }) => SERVICES.flatMap((service) => node!.ranges.led(service)))
}

export function votersOf({ replicas }: RangeDescriptor): string[] {
  return replicas.flatMap(({ store, role }) => (role === 'voter' ? [store] : [])).sort()
}

/** Polls a condition that is too expensive to check after every event. It skips the moments in which a node is being built. */
export async function until(it: BrokerWorld, condition: () => boolean, msMax = 60_000): Promise<void> {
  const { world } = it
  const endMs = world.elapsedMs + msMax
  while (it.up.some(({ node }) => node!.broker === undefined) || !condition()) {
    if (world.elapsedMs > endMs) throw new Error(`Not within ${msMax} simulated ms: ${condition}`)
    await world.run(LOOK_MS)
  }
}
