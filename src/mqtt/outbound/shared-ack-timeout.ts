import type { GroupKey } from '../../inbox/index.ts'
import type { Connection } from '../connection/connection.ts'
import { redeliverShared } from './shared-redelivery.ts'

/** Interval between checks for new acknowledgements. */
const CHECK_INTERVAL_MS = 1_000

/**
 * Detects a clean session in an ordered shared group that has stopped acknowledging. Each publisher is pinned to one
 * member, so such a member would block its publishers' messages. After `groupSilenceSecondsMax` its messages go to
 * other members until it acknowledges again. Persistent members are monitored by their group's feed instead.
 */
export class SharedAckTimeout {
  readonly #connection: Connection
  readonly #groups: () => GroupKey[]
  #acknowledged = 0
  #sinceMs: number
  #isSilent = false
  #stop: () => void

  /** @param groups returns the ordered groups that the client belongs to */
  constructor(connection: Connection, groups: () => GroupKey[]) {
    this.#connection = connection
    this.#groups = groups
    this.#sinceMs = connection.front.clock.monotonic()
    this.#stop = this.#scheduleCheck()
  }

  close(): void {
    this.#stop()
  }

  #scheduleCheck(): () => void {
    return this.#connection.front.clock.after(CHECK_INTERVAL_MS, () => {
      this.#stop = this.#scheduleCheck()
      this.#check()
    })
  }

  #check(): void {
    const { front, outbound, blocked, session } = this.#connection
    const { acknowledged, inFlight } = outbound!
    const nowMs = front.clock.monotonic()
    // While reads are paused, the broker could not have seen an acknowledgement, so that time does not count.
    if (inFlight === 0 || blocked || acknowledged !== this.#acknowledged) this.#sinceMs = nowMs
    this.#acknowledged = acknowledged
    const silenceMs = session.settings!.groupSilenceSecondsMax * 1_000
    // Add one check interval, because the first message may have been sent just before a check.
    if (silenceMs > 0 && nowMs - this.#sinceMs >= silenceMs + CHECK_INTERVAL_MS) void this.#suspend(acknowledged)
    else if (this.#isSilent) this.#reinstate()
  }

  /**
   * Suspends this member and redelivers its messages to others. Repeated at each check, because other nodes learn of
   * the suspension with a delay.
   */
  async #suspend(acknowledged: number): Promise<void> {
    const { front, tenant, clientId, outbound, session } = this.#connection
    const answers = await Promise.all(
      this.#groups().map(async (group) => ((await this.#hasOthers(group)) ? [group] : [])),
    )
    const groups = answers.flat()
    if (groups.length === 0 || session.state !== 'open' || outbound!.acknowledged > acknowledged) return
    for (const group of groups) front.table.setSuspended(group, this.#connection, true)
    const unfinished = outbound!.unfinished((group) => groups.some((each) => isSame(each, group)))
    if (!this.#isSilent) {
      const text = 'Ordered group member is not acknowledging: sending its messages to other members until it does'
      front.log.info({ tenant, clientId, messages: unfinished.length }, text)
    }
    this.#isSilent = true
    redeliverShared(this.#connection, unfinished)
    // Messages of other subscriptions may have been queued behind the removed ones.
    outbound!.resume()
  }

  #reinstate(): void {
    this.#isSilent = false
    for (const group of this.#groups()) this.#connection.front.table.setSuspended(group, this.#connection, false)
  }

  /** Whether the group has another active member. If not, this client keeps its messages. */
  async #hasOthers(key: GroupKey): Promise<boolean> {
    const { front, tenant } = this.#connection
    const { group, filter, ordered } = key
    const here = front.table.group(tenant, group, filter, ordered)
    if (here?.members.some(({ subscriber: who }) => who !== this.#connection && !here.suspended.has(who))) return true
    // Replace the wildcards to get a topic that matches the filter.
    const { groups } = front.dist.match(tenant, filter.replaceAll(/[+#]/g, '_'))
    const members = groups.find((each) => isSame({ ...each, tenant }, key))?.members ?? []
    if (members.some((member) => member.kind === 'node' && member.node !== front.node && member.count > 0)) return true
    const own = members.find((member) => member.kind === 'inbox')
    return (
      own !== undefined &&
      (await front.inbox.isOnline({ tenant, inbox: own.inbox }, own.incarnation).catch(() => false))
    )
  }
}

function isSame(a: GroupKey, b: GroupKey): boolean {
  return a.group === b.group && a.filter === b.filter && a.ordered === b.ordered
}
