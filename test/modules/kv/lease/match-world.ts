import { type MatchMessage, MatchReplica } from '../../../../src/kv/lease/index.ts'
import { type GroupOptions, type Member, type MemberHooks, SimulatedRaftGroup } from './group.ts'

/** Planted bugs that the simulation must detect. */
export type MatchLeaseBug =
  'index-ignored' | 'leader-waits-not' | 'unconfirmed' | 'holders-forgotten' | 'sleep-unnoticed'

interface Process {
  replica: MatchReplica<number>
  leads: boolean
  /** The index that the route table has applied. It lags behind the commit index. */
  table: number
  committed: number
  /** Mutations that this leader has appended but not yet committed. */
  waiting: number[]
}

/**
 * Simulates subscribers, publishers and replicas, and checks that no publish is matched against a table that lacks an
 * acknowledged route.
 */
export class MatchWorld implements MemberHooks {
  readonly group: SimulatedRaftGroup
  /** The highest index whose SUBACK has been sent. */
  answered = 0
  subacks = 0
  matched = 0
  refused = 0
  /** The latencies from append to SUBACK, in ms. */
  waits: number[] = []
  readonly #processes = new Map<Member, Process>()
  readonly #appendedMs = new Map<number, number>()
  readonly #mistake: MatchLeaseBug | null
  /** Members whose tables lag far behind. */
  readonly #slow = new Set<Member>()
  #calm = false

  constructor(options: GroupOptions, mistake: MatchLeaseBug | null = null) {
    this.#mistake = mistake
    this.group = new SimulatedRaftGroup(options, this)
    const { world, random } = this.group
    const subscribe = () => {
      world.clock.after(random.float() * 200, subscribe)
      this.#subscribe(this.group.any())
    }
    const publish = () => {
      world.clock.after(random.float() * 6, publish)
      this.#publish(this.group.any())
    }
    const limp = () => {
      world.clock.after(random.float() * 4_000, limp)
      const member = this.group.any()
      if (!this.#slow.delete(member)) this.#slow.add(member)
    }
    subscribe()
    publish()
    limp()
  }

  /** Stops injecting lag into the tables. */
  calm(): void {
    this.group.calm()
    this.#slow.clear()
    this.#calm = true
  }

  started(member: Member): void {
    const table = member.host!.app.index
    const { name, incarnation } = member
    const replica = new MatchReplica<number>({ name, incarnation, applied: table, heldMax: 10_000 })
    this.#processes.set(member, { replica, leads: false, table, committed: table, waiting: [] })
  }

  led(member: Member, leads: boolean): void {
    const process = this.#processes.get(member)!
    process.leads = leads
    process.waiting = []
    if (!leads) process.replica.deposed()
    else process.replica.led(this.#mistake === 'leader-waits-not' ? Number.NEGATIVE_INFINITY : this.group.clock(member))
    this.#perform(member, process)
  }

  confirmed(member: Member, sentMs: number): void {
    const { replica } = this.#processes.get(member)!
    replica.confirmed(sentMs)
    replica.established()
  }

  committed(member: Member, index: number): void {
    const process = this.#processes.get(member)
    if (process === undefined) return
    process.committed = index
    process.replica.committed(this.#mistake === 'index-ignored' ? 0 : index)
    const nowMs = this.group.clock(member)
    // The waiting mutations were appended in this leader's term, so the entries committed at those indexes are the
    // same.
    while (process.waiting.length > 0 && process.waiting[0]! <= index) {
      const next = process.waiting.shift()!
      if (this.#mistake === 'holders-forgotten') this.#answer(next)
      else process.replica.hold(next, next, nowMs)
    }
    this.#perform(member, process)
  }

  onMessage(member: Member, from: string, received: unknown): void {
    const process = this.#processes.get(member)!
    const nowMs = this.group.clock(member)
    if (this.#mistake === 'unconfirmed') process.replica.confirmed(nowMs)
    process.replica.received(from, received as MatchMessage, nowMs)
    this.#perform(member, process)
  }

  slept(member: Member): void {
    if (this.#mistake !== 'sleep-unnoticed') this.#processes.get(member)!.replica.clockStalled(this.group.clock(member))
  }

  /** A resumed process first completes the action that the stall interrupted. */
  resumed(member: Member): void {
    this.#publish(member)
  }

  woke(member: Member): void {
    const process = this.#processes.get(member)!
    const nowMs = this.group.clock(member)
    process.replica.follows(this.group.leaderOf(member))
    process.replica.tick(nowMs)
    const lag = this.#slow.has(member) && !this.#calm ? this.group.random.below(20) : 0
    if (process.table < process.committed && lag === 0) {
      process.table += this.#slow.has(member) ? 1 : process.committed - process.table
      process.replica.applied(process.table, nowMs)
    }
    this.#perform(member, process)
  }

  /** Returns the number of replicas that could match now. */
  able(): number {
    return [...this.#processes].filter(([member, { replica }]) => replica.holds(this.group.clock(member))).length
  }

  #subscribe(member: Member): void {
    const process = this.#processes.get(member)
    if (!process?.leads || member.paused || !member.host?.alive) return
    const place = this.group.propose(member, 'route')
    if (place === null) return
    process.waiting.push(place.index)
    this.#appendedMs.set(place.index, this.group.world.elapsedMs)
  }

  #perform(member: Member, { replica }: Process): void {
    const { messages, released } = replica.ready()
    for (const { to, message } of messages) this.group.send(member, to, message)
    for (const index of released) this.#answer(index)
  }

  #answer(index: number): void {
    this.answered = Math.max(this.answered, index)
    this.subacks++
    this.waits.push(this.group.world.elapsedMs - this.#appendedMs.get(index)!)
  }

  #publish(member: Member): void {
    const process = this.#processes.get(member)
    if (process === undefined || member.paused || !member.host?.alive) return
    if (!process.replica.holds(this.group.clock(member))) {
      this.refused++
      return
    }
    this.matched++
    if (process.table < this.answered) {
      throw new Error(`${member.name} matches by index ${process.table}, and the SUBACK of ${this.answered} is out`)
    }
  }
}
