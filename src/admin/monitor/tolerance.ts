/** Describes for an operator which failures and network splits a cluster survives. */
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import {
  type ClusterState,
  type Rules,
  type SplitTolerance,
  serviceRules,
  splitTolerance,
} from '../../kv/balance/index.ts'
import type { FailureTolerance } from '../../kv/controller/availability.ts'
import type { NetworkSplits } from '../../rpc/generated/node.ts'
import type { NodeNames } from '../node-names.ts'

export interface ClusterTolerance extends FailureTolerance {
  /** Absent on a single node, and while this node does not know all ranges. */
  networkSplits?: NetworkSplits | undefined
  /** Present if the cluster has enough nodes to tolerate two failures, but too few replicas. */
  twoFailuresCommand?: string | undefined
}

export interface ToleranceSources {
  readiness: { tolerance(): FailureTolerance }
  balanceController: { clusterState(self: null): ClusterState }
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
  upgrade: 'the feature gate home-copyset is not open yet',
  moving: 'replicas are still moving',
}

export function clusterTolerance(sources: ToleranceSources, names: Pick<NodeNames, 'of'>): ClusterTolerance {
  const [state, rules] = [sources.balanceController.clusterState(null), sources.rules()]
  const tolerance: ClusterTolerance = sources.readiness.tolerance()
  // A worker has the name of its node.
  const isAlone = new Set(state.stores.map(({ id }) => names.of(id))).size < 2
  if (isAlone || state.ranges.length === 0 || (state.gaps ?? []).length > 0) return tolerance
  tolerance.networkSplits = describeSplits(splitTolerance(state, rules), votersOf(state, names))
  if (couldTolerateTwo(state, rules))
    tolerance.twoFailuresCommand = `flockmq balancers set voters ${TWO_FAILURES_VOTERS}`
  return tolerance
}

interface Voter {
  name: string
  zone: string
}

/** @param voters the voters of any one range, which stands for all if they survive the same splits */
export function describeSplits({ tolerates, cause, apart }: SplitTolerance, voters: readonly Voter[]): NetworkSplits {
  const described = (decidedBy: string[], message: string) => ({ tolerates, cause, apart, decidedBy, message })
  const quorum = Math.floor(voters.length / 2) + 1
  if (cause === null) {
    const names = voters.map(({ name }) => name).sort()
    const side = names.length === 1 ? names[0] : `${quorum} of ${names.join(', ')}`
    return described(names, `In any split in two, the side with ${side} serves all clients`)
  }
  const why = `ranges are on different nodes${apart.length > 0 ? ` (${apart.join(', ')})` : ''}, because ${CAUSES[cause]}`
  if (tolerates !== 'zone-splits')
    return described([], `A split in two can leave neither side with all quorums: ${why}`)
  const zones = [...new Set(voters.map(({ zone }) => zone))].sort()
  const votesOf = (zone: string) => voters.filter((voter) => voter.zone === zone).length
  const main = zones.find((zone) => votesOf(zone) >= quorum)
  const votes = zones.map((zone) => `${votesOf(zone)} in ${zone}`).join(', ')
  const side = main === undefined ? `${quorum} of the voters (${votes})` : `zone ${main}`
  const message = `In a split between zones, the side with ${side} serves all clients. Other splits can affect both sides: ${why}`
  return described(main === undefined ? zones : [main], message)
}

function votersOf({ stores, ranges }: ClusterState, names: Pick<NodeNames, 'of'>): Voter[] {
  const { descriptor } = ranges.find((range) => range.descriptor.service === 'dist') ?? ranges[0]!
  return descriptor.replicas
    .filter(({ role }) => role === 'voter')
    .map(({ store }) => ({ name: names.of(store), zone: stores.find(({ id }) => id === store)?.zone ?? '' }))
}

function couldTolerateTwo({ stores, ranges }: ClusterState, rules: Rules): boolean {
  const hostsOf = (role: string) =>
    stores.filter(({ roles, decommissioning }) => roles.includes(role) && !decommissioning)
  return (
    rules.homeAware &&
    STATEFUL_ROLES.every((role) => hostsOf(role).length >= TWO_FAILURES_VOTERS) &&
    ranges.some(({ descriptor }) => serviceRules(rules, descriptor.service).voters < TWO_FAILURES_VOTERS)
  )
}
