import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'

const KEY = 'certificate-clock'
const HOUR_MS = 3_600_000
/** Within this difference, even a certificate for one day is valid for both nodes, and due for neither. */
const CLOCK_HOURS_MAX = 6

export const CLOCKS_DIFFER = `the clocks of the nodes differ by more than ${CLOCK_HOURS_MAX} hours; check NTP`

export type ClockVerdict = 'alone' | 'confirmed' | 'unconfirmed' | 'disputed'

export interface WitnessParts {
  keys: Pick<Keys, 'get' | 'set'>
  members(): readonly Pick<Member, 'id' | 'state' | 'self'>[]
  /** Whether the node has peers that `members` does not list yet. */
  awaitsMembers(): boolean
  wall: Pick<Clock, 'now'>
}

/**
 * Compares this node's wall clock with those of the other members. The hour is gossiped, because nodes whose
 * certificates for RPC have expired have no links.
 */
export class ClockWitnesses {
  readonly #parts: WitnessParts
  #publishedHour: number | null = null

  constructor(parts: WitnessParts) {
    this.#parts = parts
  }

  publish(): void {
    const hour = Math.round(this.#parts.wall.now() / HOUR_MS)
    if (hour !== this.#publishedHour) this.#parts.keys.set(KEY, Buffer.from(String(hour)))
    this.#publishedHour = hour
  }

  /**
   * The clock is confirmed if another member agrees with it, and those that disagree are no majority.
   * @param caller a member that has just reported its time. If it disagrees, the clock is disputed.
   */
  verdict(caller?: { node: NodeId; nowMs: number }): ClockVerdict {
    const { members, awaitsMembers, wall } = this.#parts
    if (caller !== undefined && !agrees(caller.nowMs - wall.now())) return 'disputed'
    const others = members().filter(({ self, state }) => !self && state !== 'left')
    if (others.length === 0 && !awaitsMembers()) return 'alone'
    const votes = others.flatMap(({ id, state }) => {
      if (id === caller?.node) return true
      const aheadMs = state === 'alive' ? this.#aheadMs(id) : null
      return aheadMs === null ? [] : agrees(aheadMs)
    })
    if (votes.length === 0) return 'unconfirmed'
    return votes.filter((vote) => !vote).length > votes.length / 2 ? 'disputed' : 'confirmed'
  }

  #aheadMs(node: NodeId): number | null {
    const { keys, wall } = this.#parts
    const hour = keys.get(node, KEY)
    return hour === null ? null : Number(Buffer.from(hour).toString()) * HOUR_MS - wall.now()
  }
}

function agrees(aheadMs: number): boolean {
  return Math.abs(aheadMs) <= CLOCK_HOURS_MAX * HOUR_MS
}
