import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { AttachRequest, InboxHead } from './contract.ts'
import type { InboxRanges } from './feed/scheduler.ts'
import type { FrontLeases } from './leases/lease-holder.ts'
import type { AttachCommand, AttachedAnswer, DetachCommand, Response } from './store/command.ts'
import { nameOf } from './store/schema.ts'

export interface AttachingOptions {
  ranges: InboxRanges
  clock: Clock
  /** Null: nobody else ever has a session. */
  leases: FrontLeases | null
}

type Connecting = Pick<AttachRequest, 'lost' | 'suspend' | 'left' | 'waitedMs'>

/** A CONNECT is answered within 5 s, where its range can be reached or not. */
const ANSWER_MS = 4_000
/** What its range has of that at least, however long it has waited for others. */
const ANSWER_MS_MIN = 1_000
/** Another node has the session: it closes its connection, or it is fenced. */
const FREE_MS = 15_000
/** How often an attach is proposed while another node holds the session. Each one shows the leader that a client waits. */
const RETRY_MS = 500

/** How connections of this node become owners of sessions, and cease to be. */
export class Attaching {
  readonly #options: AttachingOptions
  /** Who waits for a session that another node has, by its name. */
  readonly #waiting = new Map<string, Set<Awaited>>()

  constructor(options: AttachingOptions) {
    this.#options = options
  }

  async attach(command: Omit<AttachCommand, 'nodeIncarnation'>, connecting: Connecting): Promise<AttachedAnswer> {
    const { leases } = this.#options
    if (leases === null) return await this.#whenFree({ ...command, nodeIncarnation: 1 }, connecting)
    leases.owners.changing++
    try {
      return await this.#attachHere(leases, command, connecting)
    } finally {
      leases.owners.changing--
    }
  }

  async detach(command: DetachCommand): Promise<Response> {
    const { leases, ranges } = this.#options
    if (leases === null) return await ranges.mutate(command.key, command)
    leases.owners.changing++
    try {
      return await this.#detachHere(leases, command)
    } finally {
      leases.owners.changing--
    }
  }

  /** A session was given up, as this node has applied. */
  freed(name: string): void {
    for (const awaited of this.#waiting.get(name) ?? []) awaited.come()
  }

  /** A node was fenced, so any session may be free. */
  fenced(): void {
    for (const name of this.#waiting.keys()) this.freed(name)
  }

  async #attachHere(
    leases: FrontLeases,
    command: Omit<AttachCommand, 'nodeIncarnation'>,
    connecting: Connecting,
  ): Promise<AttachedAnswer> {
    const { key, connection } = command
    const { clock, ranges } = this.#options
    const { lost = () => {}, suspend = () => {}, waitedMs = 0 } = connecting
    const startMs = clock.monotonic() - waitedMs
    await leases.ready(key, Math.max(ANSWER_MS_MIN, ANSWER_MS - waitedMs))
    const { incarnation: nodeIncarnation, discontinuities } = leases
    leases.owners.settleSession(nameOf(key), ranges, nodeIncarnation)
    const answer = await this.#whenFree(
      { ...command, nodeIncarnation },
      { ...connecting, waitedMs: clock.monotonic() - startMs },
    )
    leases.look(clock.monotonic())
    if (leases.incarnation === nodeIncarnation && leases.discontinuities === discontinuities && leases.holds(key)) {
      leases.addOwner(connection, { key, nodeIncarnation, lost, suspend })
      return answer
    }
    leases.owners.owe(givenUp(command), nodeIncarnation)
    throw new BrokerError('UNAVAILABLE', 'Cannot attach a session: this node has lost its lease; try again')
  }

  async #detachHere(leases: FrontLeases, command: DetachCommand): Promise<Response> {
    const { ranges } = this.#options
    const { owners, incarnation } = leases
    const nodeIncarnation = owners.remove(command.connection)?.nodeIncarnation ?? incarnation
    // Its fence does it.
    if (nodeIncarnation < incarnation) return 'done'
    try {
      if (leases.holds(command.key)) return await ranges.mutate(command.key, command, { deadlineMs: ANSWER_MS })
    } catch (error) {
      if (error instanceof BrokerError && error.code === 'CLOSED') throw error
    }
    owners.owe(command, nodeIncarnation)
    return 'done'
  }

  async #whenFree(command: AttachCommand, { left, waitedMs = 0 }: Connecting): Promise<AttachedAnswer> {
    const { clock } = this.#options
    let deadlineMs = Math.max(ANSWER_MS_MIN, ANSWER_MS - waitedMs)
    for (const untilMs = clock.monotonic() + FREE_MS; ; ) {
      // From before the answer on: between the two it may have become free.
      const free = this.#listen(nameOf(command.key))
      left?.addEventListener('abort', free.come)
      try {
        // The client is coming again: whoever waits here for nobody would have the session when it is free, and not that one.
        if (left?.aborted) throw new BrokerError('CANCELLED', 'Cannot attach a session: its client has left')
        const response = await this.#propose(command, deadlineMs)
        if (typeof response === 'object' && response.type === 'attached') return response
        if (response === 'fenced') {
          this.#options.leases?.isFenced(command.nodeIncarnation)
          throw new BrokerError('UNAVAILABLE', 'Cannot attach a session: this node was held for gone; try again')
        }
        if (clock.monotonic() >= untilMs) {
          throw new BrokerError('UNAVAILABLE', 'Cannot attach a session: another node has it still; try again')
        }
        if (!(await this.#endIfAbandoned(command.key))) await free.within(clock, RETRY_MS)
        deadlineMs = ANSWER_MS
      } finally {
        left?.removeEventListener('abort', free.come)
        free.end()
      }
    }
  }

  async #propose(command: AttachCommand, deadlineMs: number): Promise<Response> {
    const { ranges, leases } = this.#options
    try {
      return await ranges.mutate(command.key, command, { deadlineMs })
    } catch (error) {
      // It may have been done all the same.
      leases?.owners.owe(givenUp(command), command.nodeIncarnation)
      throw error
    }
  }

  /**
   * Ends a clean session whose node has died, without waiting for the fence. Returns whether it did. A refused connection is
   * strong evidence but no proof, so a session with stored subscriptions or an expiry always waits for the fence.
   */
  async #endIfAbandoned(key: Uint8Array): Promise<boolean> {
    const { ranges, leases } = this.#options
    const head = await ranges.query(key, { type: 'head', key }, { deadlineMs: ANSWER_MS })
    const { node = null, connection = null, incarnation, expirySeconds, subscriptions } = (head ?? {}) as InboxHead
    if (node === null || connection === null || expirySeconds > 0 || subscriptions > 0) return false
    if (!(await leases?.isDead(node))) return false
    const command: DetachCommand = { ...givenUp({ key, connection }), incarnation, discardWill: false, abandoned: true }
    await ranges.mutate(key, command, { deadlineMs: ANSWER_MS })
    return true
  }

  #listen(name: string): Awaited {
    let waiting = this.#waiting.get(name)
    if (waiting === undefined) this.#waiting.set(name, (waiting = new Set()))
    const awaited = new Awaited(() => {
      waiting.delete(awaited)
      if (waiting.size === 0 && this.#waiting.get(name) === waiting) this.#waiting.delete(name)
    })
    waiting.add(awaited)
    return awaited
  }
}

/** Something that somebody waits for. */
class Awaited {
  readonly end: () => void
  #came = false
  #wake = () => {}

  constructor(end: () => void) {
    this.end = end
  }

  readonly come = (): void => {
    this.#came = true
    this.#wake()
  }

  /** True where it came within that time, or before. */
  within(clock: Clock, ms: number): Promise<boolean> {
    if (this.#came) return Promise.resolve(true)
    return new Promise((resolve) => {
      const cancel = clock.after(ms, () => resolve(false))
      this.#wake = () => {
        cancel()
        resolve(true)
      }
    })
  }
}

/** The client was told that it is not connected: nothing of its connection counts. */
function givenUp({ key, connection }: Pick<AttachCommand, 'key' | 'connection'>): DetachCommand {
  return { type: 'detach', key, incarnation: 0, connection, expirySeconds: null, discardWill: true, sentUpTo: 0 }
}
