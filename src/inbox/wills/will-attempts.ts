import type { Logger } from '../../base/logging.ts'
import { TaskTracker } from '../../base/scheduling/task-tracker.ts'
import type { Clock } from '../../base/time/clock.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { WatchedReplica } from '../../kv/store/replica-observer.ts'
import type { WillOwner, WillPublisher } from '../contract.ts'
import type { WillEffect } from '../store/effects.ts'
import { nameOf, parseStart } from '../store/schema.ts'
import { WILL_HANDOVER_MS } from './orphaned-wills.ts'
import { AWAITED_MAX } from './store/will.ts'

/** How long a client's packets, or its next will, wait for the leader's attempts to publish its earlier wills. */
export const WILL_WAIT_MS = 5_000

/** Records in the stored session that its will has been published. The promise never rejects. */
export type ConfirmWill = (key: Uint8Array, number: number) => Promise<void>

/** The wills of a client that has an attempt in flight. The maps' keys are the wills' numbers. */
interface ClientWills {
  name: string
  inFlight: number
  /** The wills whose attempts are in flight or have failed. */
  tried: Map<number, WillEffect>
  waiting: Map<number, WillEffect>
  cancelWait(): void
}

/**
 * A range leader's attempts to publish wills.
 *
 * A will waits for the attempts of its client's earlier wills, for at most {@link WILL_WAIT_MS}. Those that have not
 * succeeded by then are published again, just before it. It takes the same links and proposal streams, so at each
 * receiver it follows them or fails with them.
 */
export class WillAttempts {
  /** The attempts in flight. If one is never confirmed, its will is published again. */
  readonly running = new TaskTracker()
  /** The replicas that have become leaders within the last {@link WILL_HANDOVER_MS}, and when. */
  readonly newLeaders = new Map<WatchedReplica, number>()
  confirm: ConfirmWill = async () => {}
  readonly #log: Logger
  readonly #clock: Pick<Clock, 'after'>
  readonly #clients = new Map<string, ClientWills>()
  /** The wills that wait for their tenant's rates. They are not {@link running}, so they delay no timer and no shutdown. */
  readonly #throttled = new Map<string, WillEffect>()

  constructor(log: Logger, clock: Pick<Clock, 'after'>) {
    this.#log = log
    this.#clock = clock
  }

  /**
   * Publishes a will when its tenant's rates allow that. A will that is awaited, or that follows another of its client,
   * does not wait for the rates, but is charged to them.
   */
  begin(effect: WillEffect, publisher: WillPublisher): void {
    const name = willNameOf(effect)
    // Only a will's first effect has the user whose permission must be checked.
    const throttled = this.#throttled.get(name)
    if (effect.isForClient && throttled === undefined && this.#isPredecessors(effect)) return
    if (effect.isAwaited || publisher.awaitRates === undefined || this.#clients.has(nameOf(effect.key))) {
      this.#throttled.delete(name)
      return this.#add(throttled ?? effect, publisher)
    }
    if (throttled !== undefined) return
    this.#throttled.set(name, effect)
    publisher.awaitRates(ownerOf(effect), effect.message, (refusal) => {
      if (this.#throttled.get(name) !== effect) return
      this.#throttled.delete(name)
      if (refusal === null) this.#add(effect, publisher)
      else this.#logFailure(effect, refusal)
    })
  }

  /** Whether the previous leader is probably still publishing a will. If it is not, `orphaned-wills.ts` retries that. */
  #isPredecessors({ key, message }: WillEffect): boolean {
    const firedMs = hlcToMs(message.timestamp)
    return [...this.newLeaders].some(
      ([{ range }, sinceMs]) => within(key, range.latest) && firedMs < sinceMs && sinceMs - firedMs < WILL_HANDOVER_MS,
    )
  }

  /** Called when another leader has taken over a will. */
  takenOver(effect: WillEffect): void {
    this.#throttled.delete(willNameOf(effect))
  }

  dropThrottled(bounds: Bounds): void {
    for (const [name, { key }] of this.#throttled) if (within(key, bounds)) this.#throttled.delete(name)
  }

  #add(effect: WillEffect, publisher: WillPublisher): void {
    const name = nameOf(effect.key)
    const client = this.#clients.get(name) ?? {
      name,
      inFlight: 0,
      tried: new Map(),
      waiting: new Map(),
      cancelWait: () => {},
    }
    if (client.tried.has(effect.number) || client.waiting.has(effect.number)) return
    this.#clients.set(name, client)
    client.waiting.set(effect.number, effect)
    if (client.inFlight === 0) this.#publishAll(client, publisher)
    else if (client.waiting.size === 1) {
      client.cancelWait = this.#clock.after(WILL_WAIT_MS, () => this.#publishAll(client, publisher))
    }
  }

  #publishAll(client: ClientWills, publisher: WillPublisher): void {
    client.cancelWait()
    const repeats = [...client.tried.values()].slice(0, AWAITED_MAX).map((effect) => ({ ...effect, user: null }))
    const wills = [...repeats, ...client.waiting.values()].sort((a, b) => a.number - b.number)
    client.tried = new Map(wills.map((effect) => [effect.number, effect]))
    client.waiting.clear()
    client.inFlight += wills.length
    for (const effect of wills) this.running.add(this.#publish(client, effect, publisher))
  }

  async #publish(client: ClientWills, effect: WillEffect, publisher: WillPublisher): Promise<void> {
    const { key, number, message } = effect
    const owner = ownerOf(effect)
    try {
      await publisher.publishWill(owner, message, { publisher: owner.inbox, number })
      await this.confirm(key, number)
      client.tried.delete(number)
    } catch (error) {
      this.#logFailure(effect, error)
    }
    if (--client.inFlight > 0) return
    if (client.waiting.size > 0) this.#publishAll(client, publisher)
    else this.#clients.delete(client.name)
  }

  #logFailure({ key }: WillEffect, error: unknown): void {
    const { tenant, inbox } = parseStart(key)
    this.#log.warn({ err: error, tenant, inbox }, 'Failed to publish a will: retrying later')
  }
}

function ownerOf({ key, user, sender, listener }: WillEffect): WillOwner {
  const { tenant, inbox } = parseStart(key)
  return { tenant, inbox, user, sender, listener }
}

function willNameOf({ key, number }: WillEffect): string {
  return `${nameOf(key)}${number}`
}
