import type { Result } from '../../api/index.ts'

export type Range = Result<'GET /ranges'>['ranges'][number]

export interface RangeChange {
  at: number
  range: string
  /** The id of the node whose replica of the range has changed. Null if the change is not specific to one replica. */
  node: string | null
  text: string
}

/** Compares an earlier and a later listing of the same ranges, and returns the changes, such as a split or merge. */
export function changesBetween(before: readonly Range[], after: readonly Range[], at: number): RangeChange[] {
  const changes: RangeChange[] = []
  const known = new Map(before.map((range) => [range.id, range]))
  for (const { id, leader, replicas, epoch } of after) {
    const add = (node: string | null, text: string) => changes.push({ at, range: id, node, text })
    const old = known.get(id)
    if (old === undefined) continue
    if (old.epoch.version !== epoch.version) add(null, 'split or merged')
    if (leader === null && old.leader !== null) add(null, `lost its leader ${old.leader.node}`)
    if (leader !== null && leader.id !== old.leader?.id) {
      add(leader.id, old.leader ? `leader moved from ${old.leader.node} to ${leader.node}` : `${leader.node} elected`)
    }
    for (const { id: node, node: name, kind } of replicas) {
      const was = old.replicas.find((replica) => replica.id === node)?.kind
      if (was !== kind) add(node, was === undefined ? `replica added on ${name}` : `${name} became a ${kind}`)
    }
    for (const { id: node, node: name } of old.replicas) {
      if (!replicas.some((replica) => replica.id === node)) add(node, `replica removed from ${name}`)
    }
  }
  return changes
}
