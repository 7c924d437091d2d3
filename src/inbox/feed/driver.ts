import type { Message } from '../../domain/message.ts'
import type { Feed, FeedEntry, FeedSink, InsertTarget, SessionHandle } from '../contract.ts'
import { unqueuedEntry } from '../queue/store/queue-entry-codec.ts'
import { keyOf, parseStart } from '../store/schema.ts'
import type { FeedEffect, LossReason, Proposal, Timer } from './core/effects.ts'
import type { FeedMachine } from './core/machine.ts'
import type { FeedScheduler } from './feed-scheduler.ts'
import type { WatchingFeed } from './remote/watch-client.ts'

/**
 * Drives a machine of `core/`: passes it inputs with the time, and executes its effects. The driver owns the timers,
 * retries and proposals, and decides nothing. A subclass adds the inputs and effects that only its machine has.
 *
 * An effect can cause an input, as when the connection closes during a delivery. The nested {@link flush} continues with
 * the same outbox, so effects always start in the order in which the machine emitted them.
 */
export abstract class FeedDriver<Effect, Machine extends FeedMachine<Effect>> implements Feed, WatchingFeed {
  readonly name: string
  readonly owner: SessionHandle
  abstract readonly watchedAs: string
  remote = false
  protected readonly scheduler: FeedScheduler
  protected readonly machine: Machine
  readonly #sink: FeedSink
  /** Both are allocated lazily, because most feeds are idle. */
  #timers: Partial<Record<Timer, () => void>> | null = null
  #receipts: Map<Proposal, (error: Error | null) => void> | null = null
  /** True while the sink handles entries. */
  protected isDelivering = false

  constructor(scheduler: FeedScheduler, name: string, owner: SessionHandle, machine: Machine, sink: FeedSink) {
    this.scheduler = scheduler
    this.name = name
    this.owner = owner
    this.machine = machine
    this.#sink = sink
  }

  get key(): Uint8Array {
    return keyOf(this.name)
  }

  abstract resync(): void

  protected abstract execute(effect: Effect): void

  open(): void {
    this.scheduler.listen(this)
  }

  run(): void {
    const nowMs = this.scheduler.nowMs()
    const clusterMs = this.scheduler.options.clock.now()
    while (this.machine.send(nowMs, clusterMs)) this.flush()
    this.machine.replenish(nowMs)
    this.flush()
  }

  /** The connection skips an entry by acknowledging it during its delivery. */
  acknowledge(sequence: number): void {
    this.machine.acknowledge(sequence, this.scheduler.nowMs(), this.isDelivering)
    this.flush()
  }

  received(sequence: number, packetId: number, done: (error: Error | null) => void): void {
    this.#receipts ??= new Map()
    this.#receipts.set(this.machine.received(sequence, packetId, this.scheduler.nowMs()), done)
    this.flush()
  }

  deliverQos0(message: Message, target: Omit<InsertTarget, 'inbox'>, after: number): void {
    this.machine.addQos0(unqueuedEntry(message, target), after)
    this.flush()
  }

  tick(): void {
    this.machine.tick(this.scheduler.nowMs())
    this.flush()
  }

  close(): void {
    this.machine.close(this.scheduler.nowMs())
    this.flush()
  }

  lost(reason: LossReason): void {
    this.machine.lost(reason, this.scheduler.nowMs())
    this.flush()
  }

  protected deliver(entries: readonly FeedEntry[]): void {
    this.#sink.entries(entries)
  }

  protected closed(): void {
    this.scheduler.closed(this)
  }

  protected flush(): void {
    const { outbox } = this.machine
    if (outbox.wantsTick) this.scheduler.tickLater(this)
    if (outbox.wantsRun) this.scheduler.wake(this)
    outbox.wantsTick = outbox.wantsRun = false
    for (let effect = outbox.shift(); effect !== undefined; effect = outbox.shift()) {
      this.machine.assertInvariants()
      this.#execute(effect as FeedEffect)
    }
  }

  #execute(effect: FeedEffect): void {
    const { options } = this.scheduler
    switch (effect.type) {
      case 'deliver':
        this.isDelivering = true
        this.deliver(effect.entries)
        this.isDelivering = false
        return
      case 'propose':
        return this.#propose(effect)
      case 'retry':
        return this.#retry(effect.proposal, effect.error)
      case 'start-timer':
        return this.#startTimer(effect.timer, effect.delayMs)
      case 'stop-timer':
        return this.#timers?.[effect.timer]?.()
      case 'receipt': {
        const done = this.#receipts!.get(effect.proposal)!
        this.#receipts!.delete(effect.proposal)
        return done(effect.error)
      }
      case 'expired':
        return options.expired(this.owner, effect.count)
      case 'lost':
        return this.#sink.lost(effect.reason)
      case 'closed':
        for (const cancel of Object.values(this.#timers ?? {})) cancel()
        if (effect.undelivered > 0) options.undelivered(parseStart(this.key), effect.undelivered)
        return this.closed()
      default:
        return this.execute(effect)
    }
  }

  #propose(proposal: Proposal): void {
    const proposedMs = this.scheduler.nowMs()
    this.scheduler.ranges.mutateWith(proposal.command.key, proposal.command, (error, response) => {
      const nowMs = this.scheduler.nowMs()
      this.machine.completed(proposal, { error, response, tookMs: nowMs - proposedMs }, nowMs)
      this.flush()
    })
  }

  #retry(proposal: Proposal, error: Error): void {
    this.retryLater(error, () => this.machine.retry(proposal, this.scheduler.nowMs()))
  }

  protected retryLater(error: unknown, input: () => void): void {
    const again = (): void => {
      input()
      this.flush()
    }
    this.scheduler.retry(this, again, error)
  }

  #startTimer(timer: Timer, delayMs: number): void {
    const timers = (this.#timers ??= {})
    timers[timer] = this.scheduler.options.clock.after(delayMs, () => {
      delete timers[timer]
      this.machine.timeout(timer, this.scheduler.nowMs())
      this.flush()
    })
  }
}
