import type { Machine } from './node.ts'
import { votersFor } from './settled-cluster.ts'
import { setRule, until } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

/** Moves a follower of the service's only range out of the home copyset, within its zone. Returns its new machine. */
export async function moveVoter(it: BrokerWorld, service: 'inbox' | 'retain'): Promise<Machine> {
  await setRule(it, 'enabled.range-spread', 'false')
  const voters = votersFor(it, service)
  const leader = voters.find(({ node }) => node!.ranges.led(service).length > 0)!
  const from = voters.find((machine) => machine !== leader)!
  const to = it.machines.find((machine) => !voters.includes(machine) && machine.zone === from.zone)!
  const { store, balanceController } = leader.node!.ranges
  // Otherwise the balancers remove the learner, which they did not ask for.
  balanceController.hold(`${service}-1`)
  await it.world.resolve(store.change(`${service}-1`, [{ store: to.hostId, role: 'learner' }]))
  const lagOf = () => store.ranges().find(({ descriptor }) => descriptor.service === service)!.lag[to.hostId]
  await it.world.runUntil(() => lagOf() === 0, 10_000)
  const swap = [{ store: to.hostId, role: 'voter' } as const, { store: from.hostId, role: 'none' } as const]
  await it.world.resolve(store.change(`${service}-1`, swap))
  await until(it, () => votersFor(it, service).includes(to) && !votersFor(it, service).includes(from))
  return to
}
