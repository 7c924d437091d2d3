import type { Logger } from '../../base/logging.ts'
import { TaskTracker } from '../../base/scheduling/task-tracker.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { WillOwner, WillPublisher } from '../contract.ts'
import type { WillEffect } from '../store/effects.ts'
import { nameOf, parseStart } from '../store/schema.ts'

/** Records in the stored session that its will has been published. The promise never rejects. */
export type ConfirmWill = (key: Uint8Array, number: number) => Promise<void>

/** A range leader's attempts to publish wills. Each will has at most one at a time. */
export class WillAttempts {
  /** The attempts in flight. If one is never confirmed, its will is published again. */
  readonly running = new TaskTracker()
  confirm: ConfirmWill = async () => {}
  readonly #log: Logger
  readonly #firing = new Set<string>()
  /** The wills that wait for their tenant's rates. They are not {@link running}, so they delay no timer and no shutdown. */
  readonly #throttled = new Map<string, WillEffect>()

  constructor(log: Logger) {
    this.#log = log
  }

  /** Publishes a will when its tenant's rates allow that. A will that is awaited does not wait, but is charged to them. */
  begin(effect: WillEffect, publisher: WillPublisher): void {
    const name = willNameOf(effect)
    if (this.#firing.has(name)) return
    // Only a will's first effect has the user whose permission must be checked.
    const throttled = this.#throttled.get(name)
    if (effect.isAwaited || publisher.awaitRates === undefined) return this.#run(throttled ?? effect, publisher, null)
    if (throttled !== undefined) return
    this.#throttled.set(name, effect)
    publisher.awaitRates(ownerOf(effect), effect.message, (refusal) => {
      if (this.#throttled.get(name) === effect) this.#run(effect, publisher, refusal)
    })
  }

  /** Called when another leader has taken over a will. */
  takenOver(effect: WillEffect): void {
    this.#throttled.delete(willNameOf(effect))
  }

  dropThrottled(bounds: Bounds): void {
    for (const [name, { key }] of this.#throttled) if (within(key, bounds)) this.#throttled.delete(name)
  }

  #run(effect: WillEffect, publisher: WillPublisher, refusal: Error | null): void {
    const { key, number, message } = effect
    const owner = ownerOf(effect)
    const { tenant, inbox } = owner
    const name = willNameOf(effect)
    this.#throttled.delete(name)
    this.#firing.add(name)
    const attempt =
      refusal === null ? publisher.publishWill(owner, message, { publisher: inbox, number }) : Promise.reject(refusal)
    const published = attempt
      .then(
        () => this.confirm(key, number),
        (error: unknown) => this.#log.warn({ err: error, tenant, inbox }, 'Failed to publish a will: retrying later'),
      )
      .finally(() => this.#firing.delete(name))
    this.running.add(published)
  }
}

function ownerOf({ key, user, sender, listener }: WillEffect): WillOwner {
  const { tenant, inbox } = parseStart(key)
  return { tenant, inbox, user, sender, listener }
}

function willNameOf({ key, number }: WillEffect): string {
  return `${nameOf(key)}${number}`
}
