import { assert } from '../../../base/assert.ts'
import type { Gate } from '../../../cluster/feature-gates.ts'
import { type Message, remainingExpirySeconds } from '../../../domain/message.ts'
import type { ReadBudget } from '../../../kv/flow/read-budget.ts'
import type { FeedEntry, FeedOptions } from '../../contract.ts'
import type { Response } from '../../store/tables.ts'
import type { LossReason, Outbox, Proposal, Timer } from './effects.ts'

/** The options that a machine may read. The others have side effects, so only the driver calls them. */
export type FeedSettings = Omit<FeedOptions, 'blocked' | 'denied' | 'absent' | 'packetIds'>

/** What a machine may know about its node. */
export interface FeedEnvironment {
  readonly node: string
  readonly budget: ReadBudget
  nodeIncarnation(): number
  isOpen(gate: Gate): boolean
  /** Whether the connection has a feed for the group. */
  isMember(group: string, connection: string): boolean
}

export interface Outcome {
  /** After an error, it is unknown whether the command was applied. */
  error: Error | null
  response: Response | null
  tookMs: number
}

/**
 * The inputs that both machines have. Each is valid in every state, because responses and packets can be late.
 * `nowMs` is monotonic time.
 */
export interface FeedMachine<Effect> {
  readonly outbox: Outbox<Effect>
  /**
   * Emits the entries that the client can take, and returns true if there were any. A *run* repeats this until it
   * returns false, and then calls {@link replenish}.
   * @param clusterMs the time by which messages expire
   */
  send(nowMs: number, clusterMs: number): boolean
  /** Requests more entries from the range before the client runs out of them. */
  replenish(nowMs: number): void
  /** @param isSkipped true if the connection did not send the entry, for example as denied or too large */
  acknowledge(sequence: number, nowMs: number, isSkipped: boolean): void
  /** Stores a PUBREC. Exactly one `receipt` effect names the returned proposal. */
  received(sequence: number, packetId: number, nowMs: number): Proposal
  /** Takes a QoS 0 message that is not stored. It waits until the queue's entry `after` has been sent. */
  addQos0(entry: FeedEntry, after: number): void
  completed(proposal: Proposal, outcome: Outcome, nowMs: number): void
  /** The delay of a `retry` effect has passed. */
  retry(proposal: Proposal, nowMs: number): void
  timeout(timer: Timer, nowMs: number): void
  /** Proposes the deletions that were delayed for batching. */
  tick(nowMs: number): void
  close(nowMs: number): void
  lost(reason: LossReason, nowMs: number): void
  /** Takes constant time. No sequence of inputs may make it fail. */
  assertInvariants(): void
}

/** For each state, the states that may follow it. */
export type Transitions<State extends string> = Readonly<Record<State, readonly State[]>>

export function transition<State extends string>(transitions: Transitions<State>, from: State, to: State): State {
  assert(transitions[from].includes(to), `A feed cannot go from ${from} to ${to}`)
  return to
}

export function hasExpired(message: Message | null, clusterMs: number): boolean {
  return message !== null && message.expirySeconds >= 0 && remainingExpirySeconds(message, clusterMs) === 0
}
