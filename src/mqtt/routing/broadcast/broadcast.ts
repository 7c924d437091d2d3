import type { MatchedInbox, UnlistedSessions } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { MergedWalk, type WalkPart } from './merged-walk.ts'

export interface BroadcastMessage {
  readonly topic: string
  readonly sessions: UnlistedSessions
  /** True for QoS 1 and 2, whose sessions may be read only from current routes. */
  readonly needsLease: boolean
  readonly isStored: boolean
  /** The size of its payload and properties. */
  readonly bytes: number
  /** Delivers the message to one slice. `done` is called once, possibly before this returns. */
  send(sessions: readonly MatchedInbox[], done: (error: Error | null) => void): void
  /** Called once, when no slice is in flight any more. */
  ended(error: Error | null): void
}

/** One walk over many sessions, with the messages that it delivers. */
export class Broadcast {
  readonly tenant: TenantId
  /** Each session gets them in this order. More may be added while it {@link isOpen}. */
  readonly messages: { readonly message: BroadcastMessage; readonly part: WalkPart; error: Error | null }[] = []
  readonly walk = new MergedWalk()
  /** The broadcasts that must end before this one begins. */
  readonly earlier = new Set<Broadcast>()
  /** The number of stored messages, and of their copies. */
  stored = 0
  copies = 0
  /** The size of the stored messages. */
  bytes = 0
  /** True during the step that starts it, if its messages have waited for an earlier broadcast. */
  isOpen = false
  /** True once a message of another publisher has joined it. */
  isShared = false
  inFlight = 0
  /** True while it waits for its turn or for the match lease. */
  isWaiting = false
  /** The failure that has stopped it. */
  failure: Error | null = null
  hasBegun = false
  hasEnded = false
  readonly #followers: (() => void)[] = []

  constructor(tenant: TenantId) {
    this.tenant = tenant
  }

  whenEnded(callback: () => void): void {
    if (this.hasEnded) callback()
    else this.#followers.push(callback)
  }

  end(): void {
    this.hasEnded = true
    for (const callback of this.#followers.splice(0)) callback()
  }
}
