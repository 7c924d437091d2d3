import type { ReplicaRegistry } from '../replica-registry.ts'
import type { StoreContext } from '../store-context.ts'

/**
 * Asks the leaders to remove this store's voters, and transfers the ranges that it leads. Call it until no voter is left.
 * Raft orders the removals of a range and never removes its last voter, so several stores can safely retire at once.
 * @param successorOf returns the store that is to lead a range, or null if the local replica must stay for now
 */
export function retireVoters(
  { outbox }: StoreContext,
  registry: ReplicaRegistry,
  successorOf: (range: string) => string | null,
): void {
  for (const { id, group } of registry.replicas()) {
    const successor = successorOf(id)
    if (successor === null) continue
    // The next call repeats a failed step. A sole voter first promotes its successor.
    const isSole = group.leads && group.status().config.voters.length === 1
    if (isSole) registry.change(id, [{ store: successor, role: 'voter' }]).catch(() => {})
    else if (group.leads) registry.transfer(id, successor).catch(() => {})
    else outbox.send(group.leaderStore ?? successor, { type: 'damaged', range: id, replica: group.replica })
  }
  outbox.flush()
}
