import { keepsOrder } from '../../domain/group-order.ts'
import type { GroupKey } from '../../inbox/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { ClientSender } from './client-sender.ts'

/** Interval between checks of whether a member of a shared subscription has acknowledged any message. */
const CHECK_INTERVAL_MS = 1_000

export type AckTimeoutDependencies = Dependencies<'clock' | 'dist' | 'inbox' | 'log' | 'node' | 'table'>

/** Returns for how many ms a member of the group may be silent before others get its messages. 0 means no limit. */
export function silenceMsOf(group: GroupKey, settings: TenantSettings): number {
  const { ackTimeoutSeconds } = settings
  const ordered = keepsOrder(group, settings) ? settings.groupSilenceSecondsMax : 0
  return 1_000 * (Math.min(ackTimeoutSeconds, ordered) || ackTimeoutSeconds || ordered)
}

/**
 * Detects a member of a shared subscription without a queue that has stopped acknowledging. After {@link silenceMsOf},
 * its messages go to other members. A group's queue does the same for its own members.
 */
export class SharedAckTimeout {
  readonly #client: ClientInfo
  readonly #reads: { readonly paused: boolean }
  readonly #sender: ClientSender
  readonly #deps: AckTimeoutDependencies
  readonly #groups: () => GroupKey[]
  #acknowledged = 0
  #sinceMs: number
  #isSilent = false
  #stop: () => void

  /** @param groups returns the shared subscriptions that the client is a member of */
  constructor(
    client: ClientInfo,
    reads: { readonly paused: boolean },
    sender: ClientSender,
    deps: AckTimeoutDependencies,
    groups: () => GroupKey[],
  ) {
    this.#client = client
    this.#reads = reads
    this.#sender = sender
    this.#deps = deps
    this.#groups = groups
    this.#sinceMs = deps.clock.monotonic()
    this.#stop = this.#scheduleCheck()
  }

  close(): void {
    this.#stop()
  }

  #scheduleCheck(): () => void {
    return this.#deps.clock.after(CHECK_INTERVAL_MS, () => {
      this.#stop = this.#scheduleCheck()
      this.#check()
    })
  }

  #check(): void {
    const { session } = this.#client
    const { acknowledged, inFlight } = this.#sender.outbound
    const nowMs = this.#deps.clock.monotonic()
    // Time during which reads from the client are paused does not count towards the acknowledgement timeout, because
    // the broker could not have seen an acknowledgement.
    if (inFlight === 0 || this.#reads.paused || acknowledged !== this.#acknowledged) this.#sinceMs = nowMs
    this.#acknowledged = acknowledged
    // The timeout is extended by one check interval, because the timer may have started that long before the message
    // was sent.
    const silentMs = nowMs - this.#sinceMs - CHECK_INTERVAL_MS
    if (silentMs <= 0) return this.#isSilent ? this.#reinstate() : undefined
    const overdue: GroupKey[] = []
    for (const group of this.#groups()) {
      const limitMs = silenceMsOf(group, session.settings!)
      const timeouts = limitMs === 0 ? 0 : Math.floor(silentMs / limitMs)
      // An unordered group takes the member back as a last resort in every other period, because it may only have
      // omitted a PUBACK.
      if (keepsOrder(group, session.settings!) ? timeouts > 0 : timeouts % 2 === 1) overdue.push(group)
      else this.#deps.table.setSuspended(group, this.#sender, false)
    }
    if (overdue.length > 0) void this.#suspend(overdue, acknowledged)
  }

  /**
   * Stops the groups from choosing this client, and gives its unacknowledged messages to other members. Other nodes may
   * keep sending it messages for a while, so this is repeated at every check.
   */
  async #suspend(overdue: readonly GroupKey[], acknowledged: number): Promise<void> {
    const { tenant, clientId, session } = this.#client
    const withOthers = await Promise.all(overdue.map(async (group) => ((await this.#hasOthers(group)) ? [group] : [])))
    const groups = withOthers.flat()
    if (groups.length === 0 || session.state !== 'open' || this.#sender.outbound.acknowledged > acknowledged) return
    for (const group of groups) this.#deps.table.setSuspended(group, this.#sender, true)
    const unfinished = this.#sender.outbound.unfinished((group) => groups.some((each) => isSame(each, group)))
    if (!this.#isSilent) {
      const text = groups.some((group) => keepsOrder(group, session.settings!))
        ? 'Member of an ordered shared subscription is not acknowledging: sending its messages to other members until it does'
        : 'Acknowledgement timeout: returning messages to their shared subscription'
      this.#deps.log.info({ tenant, clientId, messages: unfinished.length }, text)
    }
    this.#isSilent = true
    this.#sender.redeliverShared(unfinished)
    // The client's unacknowledged shared subscription messages were just moved to other members. Messages of its other
    // subscriptions may have been waiting behind them, so resume sending.
    this.#sender.outbound.resume()
  }

  #reinstate(): void {
    this.#isSilent = false
    for (const group of this.#groups()) this.#deps.table.setSuspended(group, this.#sender, false)
  }

  /**
   * Whether the shared subscription has an active member besides this client. If it has none, the client's
   * unacknowledged messages cannot be redelivered elsewhere.
   */
  async #hasOthers(key: GroupKey): Promise<boolean> {
    const { tenant } = this.#client
    const { table, dist, inbox, node } = this.#deps
    const { group, filter, ordered } = key
    const here = table.group(tenant, group, filter, ordered)
    if (here?.members.some(({ subscriber }) => subscriber !== this.#sender && !here.suspended.has(subscriber)))
      return true
    // We need the members of this shared subscription, but the routing table can be searched only by topic. So build a
    // topic that matches the subscription's filter, by replacing each wildcard with `_`.
    const { groups } = dist.match(tenant, filter.replaceAll(/[+#]/g, '_'))
    const members = groups.find((each) => isSame({ ...each, tenant }, key))?.members ?? []
    if (members.some((member) => member.kind === 'node' && member.node !== node && member.count > 0)) return true
    const own = members.find((member) => member.kind === 'inbox')
    return own !== undefined && (await inbox.isOnline({ tenant, inbox: own.inbox }, own.incarnation).catch(() => false))
  }
}

function isSame(a: GroupKey, b: GroupKey): boolean {
  return a.group === b.group && a.filter === b.filter && a.ordered === b.ordered
}
