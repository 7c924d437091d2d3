import type { Static } from '@sinclair/typebox'
import type { Output } from '../../api/schema.ts'
import { listed } from '../../base/text/phrases.ts'
import type { FailureTolerance } from '../../kv/controller/availability.ts'
import type { OVERVIEW } from './schemas.ts'

export type ClusterHealth = Pick<Static<typeof OVERVIEW>, 'level' | 'sentence' | 'partitioned'>

export interface NodeCondition
  extends Pick<
    Output<typeof OVERVIEW>['nodes'][number],
    'id' | 'name' | 'stopped' | 'draining' | 'decommissioning' | 'health' | 'unreachable' | 'connections'
  > {
  /** Why the node is demoted, if it is. */
  slow?: { cause: string; message: string } | null
}

/** Maximum number of node names that are listed in the one-sentence summary of the cluster's health. */
const NAMED_MAX = 4

/**
 * Summarizes the nodes' health reports as the health of the cluster. `tolerance` says how many more node failures the
 * cluster can survive, and `isCutOff` whether the quorums are out of reach. Both come from the node that handles the
 * request.
 */
export function clusterHealth(
  nodes: readonly NodeCondition[],
  tolerance: FailureTolerance,
  isCutOff: boolean,
): ClusterHealth {
  const slow = nodes.filter(isSlow)
  const up = nodes.filter(isUp)
  const down = nodes.filter((node) => !up.includes(node))
  const failed = down.filter(({ stopped }) => !stopped)
  const cut = brokenLinkOf(nodes.filter((node) => !slow.includes(node)))
  const isIsolated = isCutOff && failed.length > 0
  const lost = tolerance.rangesWithoutQuorum
  const summary = (level: ClusterHealth['level'], sentence: string): ClusterHealth => ({
    level: lost > 0 ? 'unavailable' : level,
    sentence:
      lost > 0 ? `${sentence}, and ${lost} ${lost === 1 ? 'range has' : 'ranges have'} no quorum.` : `${sentence}.`,
    partitioned: cut !== null || isIsolated,
  })

  if (cut !== null) return summary('degraded', `The network is partitioned: ${cut}`)
  if (isIsolated) {
    const verb = up.length === 1 ? 'is' : 'are'
    return summary(
      'degraded',
      `${namesOf(up)} ${verb} cut off from ${namesOf(failed)} by a partition or by node failures`,
    )
  }
  const count = `${up.length} of ${nodes.length} nodes ${up.length === 1 ? 'is' : 'are'} up`
  if (failed.length > 0) return summary('degraded', `${count}: ${subjectOf(failed)} unreachable`)
  if (down.length > 0) return summary('degraded', `${count}: ${subjectOf(down)} stopped`)
  if (slow.length > 0) return summary('degraded', slow[0]!.slow!.message)

  const leaving = up.filter(({ decommissioning }) => decommissioning)
  const draining = up.filter((node) => node.draining && !node.decommissioning)
  const troubled = up.find(
    (node) => !node.draining && !node.decommissioning && (!node.health!.ready || node.health!.reasons.length > 0),
  )
  if (troubled !== undefined) {
    const { ready, reasons } = troubled.health!
    const cause = reasons[0] === undefined ? '' : `: ${reasons[0].message}`
    return summary('degraded', `${troubled.name} is ${ready ? 'degraded' : 'not ready'}${cause}`)
  }
  const all = nodes.length === 1 ? 'The node is up' : `All ${nodes.length} nodes are up`
  if (leaving.length > 0) return summary('degraded', `${all}, but ${subjectOf(leaving)} being decommissioned`)
  const serving = draining.filter(({ connections }) => connections !== 0)
  if (serving.length > 0) {
    const left = serving.reduce((sum, { connections }) => sum + (connections ?? 0), 0)
    const clients = `${left} ${left === 1 ? 'client remains' : 'clients remain'}`
    return summary('degraded', `${all}, but ${subjectOf(serving)} being drained: ${clients}`)
  }
  if (draining.length > 0) return summary('degraded', `${all}, but ${subjectOf(draining)} drained`)
  return summary('healthy', lost > 0 ? all : `${all} and all data is available`)
}

export function isUp(node: NodeCondition): boolean {
  return node.health !== null || isSlow(node)
}

/** A slow node may respond late and lose its links. That is neither a failure nor a partition. */
function isSlow({ slow = null, stopped }: NodeCondition): boolean {
  return slow !== null && slow.cause !== 'link' && !stopped
}

/**
 * Looks for a node that cannot reach other nodes although those are known to be running. Returns a description of the
 * broken link, or null if there is none.
 */
function brokenLinkOf(nodes: readonly NodeCondition[]): string | null {
  for (const { name, unreachable } of nodes) {
    const missed = nodes.filter(({ id, health }) => health !== null && unreachable?.includes(id))
    if (missed.length > 0) return `${name} cannot reach ${namesOf(missed)}`
  }
  return null
}

function subjectOf(nodes: readonly NodeCondition[]): string {
  return `${namesOf(nodes)} ${nodes.length === 1 ? 'is' : 'are'}`
}

function namesOf(nodes: readonly NodeCondition[]): string {
  const names = nodes.slice(0, NAMED_MAX).map(({ name }) => name)
  if (nodes.length > NAMED_MAX) names.push(`${nodes.length - NAMED_MAX} more`)
  return listed(names)
}
