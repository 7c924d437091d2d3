import type { Clock } from '../../base/time/clock.ts'
import type { WatchedReplica, WatchReplicas } from '../../kv/store/replica-observer.ts'
import type { LeasePorts } from '../leases/contract.ts'
import { willRetries } from '../timers/store/timers.ts'
import { FIRING_MS } from './store/will.ts'

const POLL_MS = 250
/** Maximum number of timers that one search reads. A will beyond them is retried when its timer is due. */
const TIMERS_MAX = 20_000
/** Maximum number of wills that one search retries. These retries are not paced. */
const WILLS_MAX = 4_096

/** The last leader of a range on another node, and the time since which it was known to lead. */
interface FormerLeader {
  node: string
  process: number
  sinceMs: number
}

/**
 * Makes a range's new leader publish the wills that its predecessor left unconfirmed, as soon as that node has stopped
 * or restarted. A predecessor that is merely silent may still finish them, and a retry would then reach clean
 * subscribers twice.
 *
 * This only proposes the retry timers early. Whatever it misses is retried when those timers are due.
 */
export function withOrphanedWills(
  watch: WatchReplicas,
  ports: Pick<LeasePorts, 'processOf'>,
  clock: Clock,
): WatchReplicas {
  return (replica) => {
    const watcher = watch(replica)
    const { group } = replica
    let former: FormerLeader | null = null
    let cancelPoll = () => {}
    const poll = (leader: FormerLeader, untilMs: number): void => {
      if (ports.processOf(leader.node) !== leader.process) retry(replica, leader.sinceMs, untilMs)
      else if (clock.now() < untilMs + FIRING_MS) cancelPoll = clock.after(POLL_MS, () => poll(leader, untilMs))
    }
    const leaderChanged = (): void => {
      watcher.leaderChanged()
      const node = group.leaderStore
      if (!group.leads) {
        cancelPoll()
        if (node === null) return
        const process = ports.processOf(node)
        if (node === former?.node && process === former.process) return
        former = process === null ? null : { node, process, sinceMs: clock.now() }
      } else if (group.established && former !== null) {
        const [leader, untilMs] = [former, clock.now()]
        former = null
        cancelPoll = clock.after(POLL_MS, () => poll(leader, untilMs))
      }
    }
    const closed = (): void => {
      watcher.closed()
      cancelPoll()
    }
    return { ...watcher, leaderChanged, closed }
  }
}

/** Proposes the retries of the wills whose publication began between the two times. */
function retry(replica: WatchedReplica, sinceMs: number, untilMs: number): void {
  const { reader, latest, halted } = replica.range
  if (halted !== null) return
  const retries = willRetries(reader, latest, { fromMs: sinceMs + FIRING_MS, toMs: untilMs + FIRING_MS }, TIMERS_MAX)
  for (const command of retries.slice(0, WILLS_MAX)) replica.propose(command, () => {})
}
