import type { GroupKey } from '../../inbox/index.ts'
import type { Connection } from '../connection/connection.ts'
import { passOn } from './shared-redelivery.ts'

/** How often it is looked whether a client has acknowledged anything. */
const LOOK_MS = 1_000

/**
 * A client without a session that is a member of ordered groups: what their publishers send waits for it alone. Where it
 * acknowledges nothing of what it has for long (`groupSilenceSecondsMax`), others get that, until it does. Those with a session are
 * watched by the feeds of their groups.
 */
export class Silence {
  readonly #connection: Connection
  readonly #groups: () => GroupKey[]
  #acknowledged = 0
  #sinceMs: number
  #isSilent = false
  #stop: () => void

  /** @param groups the ordered ones that it is a member of */
  constructor(connection: Connection, groups: () => GroupKey[]) {
    this.#connection = connection
    this.#groups = groups
    this.#sinceMs = connection.front.clock.monotonic()
    this.#stop = this.#lookLater()
  }

  close(): void {
    this.#stop()
  }

  #lookLater(): () => void {
    return this.#connection.front.clock.after(LOOK_MS, () => {
      this.#stop = this.#lookLater()
      this.#look()
    })
  }

  #look(): void {
    const { front, outbound, blocked, session } = this.#connection
    const { acknowledged, inFlight } = outbound!
    const nowMs = front.clock.monotonic()
    // Where nothing is read, the silence is ours.
    if (inFlight === 0 || blocked || acknowledged !== this.#acknowledged) this.#sinceMs = nowMs
    this.#acknowledged = acknowledged
    const silenceMs = session.settings!.groupSilenceSecondsMax * 1_000
    // What it has may have come just before the next look.
    if (silenceMs > 0 && nowMs - this.#sinceMs >= silenceMs + LOOK_MS) void this.#giveToOthers(acknowledged)
    else if (this.#isSilent) this.#takePart()
  }

  /** Also of what has come since: other nodes hear late that this member rests. */
  async #giveToOthers(acknowledged: number): Promise<void> {
    const { front, tenant, clientId, outbound, session } = this.#connection
    const answers = await Promise.all(
      this.#groups().map(async (group) => ((await this.#hasOthers(group)) ? [group] : [])),
    )
    const groups = answers.flat()
    if (groups.length === 0 || session.state !== 'open' || outbound!.acknowledged > acknowledged) return
    for (const group of groups) front.table.rest(group, this.#connection, true)
    const unfinished = outbound!.unfinished((group) => groups.some((each) => isSame(each, group)))
    if (!this.#isSilent) {
      const text = 'A client of an ordered group acknowledges nothing: others get its share until it does'
      front.log.info({ tenant, clientId, messages: unfinished.length }, text)
    }
    this.#isSilent = true
    passOn(this.#connection, unfinished)
    // What is not of these groups may have waited behind it.
    outbound!.resume()
  }

  #takePart(): void {
    this.#isSilent = false
    for (const group of this.#groups()) this.#connection.front.table.rest(group, this.#connection, false)
  }

  /** Without them it keeps what it has. */
  async #hasOthers(key: GroupKey): Promise<boolean> {
    const { front, tenant } = this.#connection
    const { group, filter, ordered } = key
    const here = front.table.group(tenant, group, filter, ordered)
    if (here?.members.some(({ subscriber: who }) => who !== this.#connection && !here.resting.has(who))) return true
    // A topic that the filter matches.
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
