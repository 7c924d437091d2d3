import type { RuleText } from '../../../src/kv/balance/index.ts'
import { keySpaceRules } from '../../../src/kv/balance/rules.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import type { Machine } from './node.ts'
import { balancerAdminOf, setRule, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

/** With these rules, the meta range outlives the quorum of a data range. */
export const FIVE_META_VOTERS: readonly RuleText[] = [['services.cluster.voters', '5']]

export function settledCluster(
  seed: number,
  nodes: number,
  rules: readonly RuleText[] = [],
  rangeCount = 4,
): Promise<BrokerWorld> {
  return settle(new BrokerWorld({ seed, nodes }), rules, rangeCount)
}

/** Starts all nodes and waits until the replica counts are reached and nothing moves any more. */
export async function settle(it: BrokerWorld, rules: readonly RuleText[] = [], rangeCount = 4): Promise<BrokerWorld> {
  const count = it.machines.length
  it.start(it.machines[0]!)
  await it.untilReady()
  await setRule(it, 'coolDownMs', '500')
  for (const [name, value] of rules) await setRule(it, name, value)
  for (const machine of it.machines) it.start(machine)
  const isSettled = () => {
    const { ranges } = it.machines[0]!.node!
    const isReplicated = ({ descriptor }: { descriptor: RangeDescriptor }) =>
      votersOf(descriptor).length === (count >= 5 ? keySpaceRules(ranges.rules(), descriptor.service).voters : 3)
    const heard = ranges.storeReports.ranges()
    const isQuiet = heard.every(({ changedForMs, ledForMs }) => Math.min(changedForMs, ledForMs) > 1_500)
    const hasPlans = balancerAdminOf(it.machines[0]!.node!).list().plan.length > 0
    return (
      ranges.meta.state.members.size === count &&
      heard.length === rangeCount &&
      heard.every(isReplicated) &&
      isQuiet &&
      !hasPlans
    )
  }
  await until(it, isSettled)
  return it
}

/** The machines that vote in the service's only range. */
export function votersFor(it: BrokerWorld, service: 'dist' | 'inbox' | 'retain'): Machine[] {
  const voters = votersOf(it.up[0]!.node!.ranges.storeReports.rangesOf(service)[0]!)
  return it.machines.filter(({ hostId }) => voters.includes(hostId))
}
