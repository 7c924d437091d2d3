/** Describes for an operator which failures and network splits the placement of replicas survives, and its balance. */

import type { NodeNames } from '../../cluster/node-names.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import { contentsOf } from '../../domain/range-contents.ts'
import {
  balancingProgress,
  type ClusterState,
  keySpaceRules,
  notLeading,
  type Rules,
  type RuleText,
  type SplitTolerance,
  splitTolerance,
} from '../../kv/balance/index.ts'
import type { FailureTolerance } from '../../kv/controller/availability.ts'
import { textsOf } from '../../kv/controller/rules.ts'
import { roleOf } from '../../kv/key-spaces.ts'
import type { MetaObserver } from '../../kv/meta/index.ts'
import type { BalancingProgress, NetworkSplits } from '../../rpc/generated/node.ts'

export interface ClusterTolerance extends FailureTolerance {
  /** Absent on a single node, and while this node does not know all ranges. */
  networkSplits?: NetworkSplits | undefined
  /** Present if the cluster has enough nodes to tolerate two failures, but too few replicas. */
  twoFailuresCommand?: string | undefined
}

export interface PlacementSources {
  readiness: { tolerance(down: readonly string[]): FailureTolerance }
  balanceController: { clusterState(self: null): ClusterState }
  meta: Pick<MetaObserver, 'state'>
  rules(): Rules
}

const TWO_FAILURES_VOTERS = 5

/** Why the ranges have different voters. */
const CAUSES: Record<NonNullable<SplitTolerance['cause']>, string> = {
  load: 'their load needs more nodes',
  size: 'their data needs more disks',
  roles: 'node.roles separates their services',
  'replica-counts': 'their replica counts differ',
  disabled: 'the balancer range-spread is off',
  moving: 'replicas are still moving',
}

/** @param down the nodes that the same report does not show as up, so that its two statements agree */
export function clusterTolerance(
  sources: PlacementSources,
  names: Pick<NodeNames, 'of'>,
  down: readonly string[] = [],
): ClusterTolerance {
  const [state, rules] = [sources.balanceController.clusterState(null), sources.rules()]
  const tolerance: ClusterTolerance = sources.readiness.tolerance(down)
  // A worker has the name of its node.
  const isAlone = new Set(state.stores.map(({ id }) => names.of(id))).size < 2
  if (isAlone || state.ranges.length === 0 || (state.gaps ?? []).length > 0) return tolerance
  tolerance.networkSplits = describeSplits(splitTolerance(state, rules), votersOf(state, names))
  const keySpaces = state.ranges.map(({ descriptor }) => descriptor.service)
  if (hasNodesForTwoFailures(state))
    tolerance.twoFailuresCommand = twoFailuresCommand(keySpaces, rules, textsOf(sources.meta.state))
  return tolerance
}

interface Voter {
  name: string
  zone: string
  hasMqttRole: boolean
}

/** @param voters the voters of any one range, which stands for all if they survive the same splits */
export function describeSplits({ tolerates, cause, apart }: SplitTolerance, voters: readonly Voter[]): NetworkSplits {
  const described = (decidedBy: string[], message: string) => ({ tolerates, cause, apart, decidedBy, message })
  const quorum = Math.floor(voters.length / 2) + 1
  const mayLackMqtt = voters.filter(({ hasMqttRole }) => !hasMqttRole).length >= quorum
  const serves = `serves all clients${mayLackMqtt ? ', if it has a node with the node role mqtt' : ''}`
  if (cause === null) {
    const names = voters.map(({ name }) => name).sort()
    const side = names.length === 1 ? names[0] : `${quorum} of ${names.join(', ')}`
    return described(names, `In any split in two, the side with ${side} ${serves}`)
  }
  const why = `ranges are on different nodes${apart.length > 0 ? ` (${contentsOf(apart)})` : ''}, because ${CAUSES[cause]}`
  if (tolerates !== 'zone-splits')
    return described([], `A split in two can leave neither side with all quorums: ${why}`)
  const zones = [...new Set(voters.map(({ zone }) => zone))].sort()
  const votesOf = (zone: string) => voters.filter((voter) => voter.zone === zone).length
  const main = zones.find((zone) => votesOf(zone) >= quorum)
  const votes = zones.map((zone) => `${votesOf(zone)} in ${zone}`).join(', ')
  const side = main === undefined ? `${quorum} of the voters (${votes})` : `zone ${main}`
  const message = `In a split between zones, the side with ${side} ${serves}. Other splits can affect both sides: ${why}`
  return described(main === undefined ? zones : [main], message)
}

function votersOf({ stores, ranges }: ClusterState, names: Pick<NodeNames, 'of'>): Voter[] {
  const { descriptor } = ranges.find((range) => range.descriptor.service === 'dist') ?? ranges[0]!
  return descriptor.replicas
    .filter(({ role }) => role === 'voter')
    .map(({ store }) => {
      const host = stores.find(({ id }) => id === store)
      return { name: names.of(store), zone: host?.zone ?? '', hasMqttRole: host?.roles.includes('mqtt') ?? true }
    })
}

function hasNodesForTwoFailures({ stores }: ClusterState): boolean {
  const hostsOf = (role: string) =>
    stores.filter(({ roles, decommissioning }) => roles.includes(role) && !decommissioning)
  return STATEFUL_ROLES.every((role) => hostsOf(role).length >= TWO_FAILURES_VOTERS)
}

/** @param set the rules that operators have set. Those of a key space take precedence over `voters`. */
export function twoFailuresCommand(
  keySpaces: readonly string[],
  rules: Rules,
  set: readonly RuleText[],
): string | undefined {
  const texts = new Map(set)
  const ruleOf = (keySpace: string): string =>
    [`services.${keySpace}.voters`, `services.${roleOf(keySpace)}.voters`].find((name) => texts.has(name)) ?? 'voters'
  const names = keySpaces.filter((keySpace) => keySpaceRules(rules, keySpace).voters < TWO_FAILURES_VOTERS).map(ruleOf)
  const commands = [...new Set(names)].sort().map((name) => `flockmq balancers set ${name} ${TWO_FAILURES_VOTERS}`)
  return commands.join(' && ') || undefined
}

/** Reports the progress of balancing, and why nodes lead no range. */
export function clusterBalancing(
  sources: Pick<PlacementSources, 'balanceController' | 'rules'>,
  names: Pick<NodeNames, 'of'>,
  nowMs: number,
): BalancingProgress {
  const [state, rules] = [sources.balanceController.clusterState(null), sources.rules()]
  const progress = balancingProgress(state, nowMs, rules)
  return { ...progress, notLeading: notLeading(state, nowMs, rules, (id) => names.of(id)) }
}
