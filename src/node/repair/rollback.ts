/**
 * Decides whether nodes that run on old copies of their files may continue with them. One such node has forgotten votes
 * and writes, and must be rebuilt. If most storage nodes have one, an operator has reverted the cluster.
 */

import { identityOf, parentOf } from '../../cluster/member-metadata.ts'
import { isStateful } from '../../cluster/roles.ts'
import type { MemberRecord } from '../../cluster/underlay/index.ts'
import { decodeReport } from '../../data-dir/repair-plan.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { ClusterNode } from '../../runtime/cluster-node.ts'
import type { RangeNode } from '../../runtime/range-node.ts'
import type { Repair } from './repair.ts'

interface VoteParts {
  repair: Pick<Repair, 'record' | 'standby' | 'resumedWith'>
  cluster: Pick<ClusterNode, 'underlay' | 'overlay'>
  ranges: Pick<RangeNode, 'meta'>
}

/** What a node gossips while any node waits with an old copy. */
export interface RollbackReport {
  /** Set while this node waits: the incarnation of the start that it has forgotten, or 0 if only its store is old. */
  forgotten?: number
  /** The waiting processes, as `ID/GENERATION`, whose forgotten start this node has no data from either. */
  consents: string[]
  /** True if this node waited together with those processes, and has continued with its old copy. */
  hasResumed: boolean
}

/** The gossip key of a {@link RollbackReport}. */
const KEY = 'rollback'

/**
 * Whether a waiting process may continue with its old copy: most storage nodes were rolled back, and all others have
 * confirmed that they have no newer data. A node that is down may have some.
 * @param others the report of each other storage node, or null if it has none
 */
export function mayResume(process: string, others: readonly (RollbackReport | null)[]): boolean {
  const isWaiting = (report: RollbackReport | null) => report?.forgotten !== undefined
  if (!others.every((report) => isWaiting(report) || report?.consents.includes(process))) return false
  const rolledBack = 1 + others.filter((report) => isWaiting(report) || report?.hasResumed).length
  return 2 * rolledBack > 1 + others.length
}

/** Exchanges the {@link RollbackReport}s of one running node. */
export class RollbackVote {
  readonly #parts: VoteParts
  #published = ''

  constructor(parts: VoteParts) {
    this.#parts = parts
  }

  /** Publishes this node's report. Call it periodically. */
  publish(): void {
    const { repair, ranges, cluster } = this.#parts
    const { members } = ranges.meta.state
    const waiting = this.#waiting()
    const resumedWith = waiting.filter(({ process }) => repair.resumedWith.includes(process))
    // Every start registers in the metadata, so a copy that lacks the forgotten start predates it.
    const unknown = waiting.filter(({ id, forgotten }) => (members.get(id)?.incarnation ?? 0) < forgotten)
    const report: RollbackReport = {
      consents: repair.standby === null ? [...new Set([...resumedWith, ...unknown].map(({ process }) => process))] : [],
      hasResumed: resumedWith.length > 0,
    }
    if (repair.standby?.kind === 'rollback') report.forgotten = repair.record.forgottenStart ?? 0
    const text = report.forgotten === undefined && report.consents.length === 0 ? '' : JSON.stringify(report)
    if (text === this.#published) return
    this.#published = text
    if (text === '') cluster.overlay.keys.delete(KEY)
    else cluster.overlay.keys.set(KEY, Buffer.from(text))
  }

  /** Returns the other waiting processes if this one may continue with its old copy, and otherwise null. */
  decide(): string[] | null {
    const { repair, cluster } = this.#parts
    const { self } = cluster.underlay
    const members = cluster.underlay.members()
    // A node that has reached no other does not know who the storage nodes are.
    if (!storesData(self) || !members.some(({ id, state }) => id !== self.id && state === 'alive')) return null
    const left = new Set(members.flatMap(({ id, state }) => (state === 'left' ? [id] : [])))
    const known = new Set([
      ...((repair.record.voters ?? []) as NodeId[]),
      ...members.filter(storesData).map(({ id }) => id),
    ])
    const others = [...known].filter((id) => id !== self.id && !left.has(id))
    const reports = others.map((id) => decodeReport<RollbackReport>(cluster.overlay.keys.get(id, KEY), 'consents'))
    return mayResume(processOf(self), reports) ? this.#waiting().map(({ process }) => process) : null
  }

  #waiting(): { id: NodeId; process: string; forgotten: number }[] {
    const { underlay, overlay } = this.#parts.cluster
    return overlay.keys.entries(KEY).flatMap(({ host: id, value }) => {
      const member = id === underlay.self.id ? null : underlay.member(id)
      const forgotten = decodeReport<RollbackReport>(value, 'consents')?.forgotten
      return member === null || forgotten === undefined ? [] : [{ id, process: processOf(member), forgotten }]
    })
  }
}

function processOf({ id, generation }: MemberRecord): string {
  return `${id}/${generation}`
}

/** A member whose roles are unknown may store data. */
function storesData(member: MemberRecord): boolean {
  const { roles } = identityOf(member)
  return parentOf(member) === undefined && (roles.length === 0 || isStateful(roles))
}
