/** Decides which outputs of rules with `changed` are published. README.md has the protocol. */

import { Fifo } from '../../base/collections/fifo.ts'
import type { MetricSink } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { HeldOutputs } from '../../mqtt/index.ts'
import { NO_VALUE } from '../../retain/index.ts'
import { type Candidate, HeldMessage, type Lane } from './held-message.ts'
import { type ChangeMemory, erasure } from './memory.ts'
import { RecordBatch } from './record-batch.ts'

/** A round waits this long for the memory, which outlasts an election. It then publishes without it. */
const ROUND_MS_MAX = 3_000
/** The same for a publisher that has disconnected, because its will and its next connection wait only for a second. */
const FLUSH_MS_MAX = 750
/** Maximum messages, records and outputs in a round, which is routed in one event loop turn. */
const ROUND_SIZE_MAX = 3_072

type Batch = RecordBatch<HeldMessage>

/** One tenant's held messages. The publishers' backpressure bounds their number. */
interface Queue {
  readonly tenant: TenantId
  readonly waiting: Fifo<HeldMessage>
  readonly lanes: Map<string, Lane>
  /** The last unrouted message of each publisher. */
  readonly lastOf: Map<string, HeldMessage>
  isDraining: boolean
  /** The messages up to this number no longer wait for the memory. */
  overdue: number
  interrupt: (() => void) | null
}

export class ChangeFilter {
  readonly #memory: ChangeMemory
  readonly #clock: Clock
  readonly #queues = new Map<TenantId, Queue>()
  /** By key, the batch whose outputs are in flight. The next one waits for it, because it would contest its claim. */
  readonly #inFlight = new Map<string, { closed: Promise<unknown>; isStuck: boolean }>()
  /** By key, the number of unsettled batches that have no claim. */
  readonly #unclaimed = new Map<string, number>()
  readonly #uncompared = { quota: 0, unavailable: 0 }
  #lastNumber = 0

  constructor(memory: ChangeMemory, clock: Clock) {
    this.#memory = memory
    this.#clock = clock
  }

  /** Whether outputs of an earlier message of this publisher and topic are still held. */
  isHolding(tenant: TenantId, input: Message): boolean {
    return (this.#queues.get(tenant)?.lanes.get(laneOf(input))?.unrouted.size ?? 0) > 0
  }

  /** See `Ruling.hold`. */
  hold(tenant: TenantId, held: HeldOutputs, candidates: readonly Candidate[]): (error: Error) => void {
    const queue = this.#queueOf(tenant)
    const name = laneOf(held.input)
    const lane = queue.lanes.get(name) ?? { unfinished: 0, unrouted: new Set() }
    queue.lanes.set(name, lane)
    lane.unfinished++
    const message = new HeldMessage(++this.#lastNumber, held, candidates, lane)
    for (const candidate of candidates) this.#applyFamily(tenant, message, candidate)
    queue.lastOf.set(held.input.publisher, message)
    queue.waiting.push(message)
    if (!queue.isDraining) void this.#drain(queue)
    return (error) => message.cancelLater(error)
  }

  /** See `RulesRow.flushed`. */
  flushed(tenant: TenantId, publisher: string): Promise<void> | null {
    const queue = this.#queues.get(tenant)
    const last = queue?.lastOf.get(publisher)
    if (queue === undefined || last === undefined) return null
    const cancel = this.#clock.after(FLUSH_MS_MAX, () => expire(queue, last.number))
    const earlier = last.onRouted
    return new Promise((resolve) => {
      last.onRouted = () => {
        earlier?.()
        cancel()
        resolve()
      }
    })
  }

  collect(sink: MetricSink): void {
    const help = 'Times that a message rule with `changed` published without its memory'
    for (const [reason, count] of Object.entries(this.#uncompared))
      sink.counter('flockmq_rule_uncompared_total', help, count, { reason })
  }

  #queueOf(tenant: TenantId): Queue {
    let queue = this.#queues.get(tenant)
    if (queue === undefined) {
      const [lanes, lastOf] = [new Map(), new Map()]
      queue = { tenant, waiting: new Fifo(), lanes, lastOf, isDraining: false, overdue: 0, interrupt: null }
      this.#queues.set(tenant, queue)
    }
    return queue
  }

  /** Adds the id of the candidate's family to its value, or erases that id, which outdates all records of the family. */
  #applyFamily(tenant: TenantId, message: HeldMessage, candidate: Candidate): void {
    const { family, keys, value } = candidate
    if (family === null) return
    if (keys.length === 0) return void message.waits.push(this.#memory.settle(tenant, family, erasure()))
    if (value === NO_VALUE) return
    candidate.value = NO_VALUE
    const read = this.#memory.read(tenant, family, { op: 'ensure', value: this.#memory.newId() })
    message.reads.push(
      read.then((id) => {
        if (id?.outcome === 'done') candidate.value = value + id.value
      }),
    )
  }

  async #drain(queue: Queue): Promise<void> {
    queue.isDraining = true
    // The first round takes all packets of the current socket read.
    await Promise.resolve()
    while (queue.waiting.length > 0) {
      const messages: HeldMessage[] = []
      for (let size = 0; size < ROUND_SIZE_MAX && queue.waiting.length > 0;) {
        const message = queue.waiting.shift()!
        messages.push(message)
        size += message.candidates.reduce((sum, { keys }) => sum + keys.length, 1 + message.held.outputs.length)
      }
      const batches = await this.#open(queue, messages)
      const reliable = messages.find(({ held }) => held.input.qos > 0)
      const noLease = reliable === undefined ? null : await reliable.held.awaitMatchLease()
      if (noLease !== null) for (const message of messages) message.cancel(noLease)
      for (const message of messages) this.#route(queue, message, batches)
      const settled = new Map([...batches].map(([key, batch]) => [key, this.#close(queue.tenant, key, batch)]))
      for (const message of messages) void this.#finish(queue, message, settled)
    }
    queue.isDraining = false
  }

  /** Groups a round's messages by record, and runs the opening step of each. */
  async #open(queue: Queue, messages: readonly HeldMessage[]): Promise<Map<string, Batch>> {
    const cancel = this.#clock.after(ROUND_MS_MAX, () => {
      this.#memory.isDown = true
      expire(queue, this.#lastNumber)
    })
    const isOverdue = () => this.#memory.isDown || messages[0]!.number <= queue.overdue
    const untilOverdue = (work: readonly Promise<void>[]) =>
      new Promise<void>((resolve) => {
        queue.interrupt = resolve
        if (isOverdue()) resolve()
        else void Promise.all(work).then(() => resolve())
      })
    await untilOverdue(messages.flatMap(({ reads }) => reads))
    const id = this.#memory.newId()
    const batches = new Map<string, Batch>()
    for (const candidate of messages.flatMap(({ candidates }) => candidates)) {
      for (const key of candidate.keys) {
        if (!batches.has(key)) batches.set(key, new RecordBatch(id, candidate))
        batches.get(key)!.add(candidate)
      }
    }
    const round = { tenant: queue.tenant, isOver: false }
    if (!isOverdue()) await untilOverdue([...batches].map(([key, batch]) => this.#openBatch(round, key, batch)))
    round.isOver = true
    cancel()
    return batches
  }

  async #openBatch(round: { tenant: TenantId; isOver: boolean }, key: string, batch: Batch): Promise<void> {
    const earlier = this.#inFlight.get(key)
    if (earlier !== undefined && !earlier.isStuck) {
      // If it is still in flight after this round, no further round waits for it.
      earlier.isStuck = true
      await earlier.closed
      if (round.isOver) return
    }
    const isTrusted = !this.#unclaimed.has(key)
    const step = batch.opening(isTrusted)
    if (step.op === 'settle') {
      const error = await this.#memory.settle(round.tenant, key, step)
      if (error === null && !round.isOver) batch.opened('done')
    } else {
      const result = await this.#memory.read(round.tenant, key, step)
      if (result !== null && !round.isOver) batch.opened(result.outcome, isTrusted ? result : undefined)
    }
  }

  #route({ lastOf }: Queue, message: HeldMessage, batches: ReadonlyMap<string, Batch>): void {
    const skipped: string[] = []
    for (const candidate of message.candidates) {
      const own = candidate.keys.map((key) => batches.get(key)!)
      if (!candidate.hasOutputs || message.error !== null) {
        for (const batch of own) batch.passed(candidate)
      } else if (own.length > 0 && own.every((batch) => batch.covers(candidate))) {
        skipped.push(candidate.rule)
        // An earlier output stands for this one, so its failure is this message's too.
        for (const { basis } of own) if (basis !== null) message.waits.push(basis.delivered!)
        candidate.count(false)
      } else {
        for (const batch of own) batch.published(candidate, message)
        if (own.some(({ outcome }) => outcome === null)) this.#uncompared.unavailable++
        else if (own.some(({ outcome }) => outcome === 'full')) this.#uncompared.quota++
        candidate.count(true)
      }
    }
    const { publisher } = message.held.input
    if (lastOf.get(publisher) === message) lastOf.delete(publisher)
    message.route(({ rule }) => !skipped.includes(rule))
  }

  /** Runs a batch's closing step after its outputs. Resolves with the error of that step. */
  async #close(tenant: TenantId, key: string, batch: Batch): Promise<Error | null> {
    if (batch.closing() === null) return null
    const isUnclaimed = batch.outcome === null || batch.outcome === 'full'
    if (isUnclaimed) this.#unclaimed.set(key, (this.#unclaimed.get(key) ?? 0) + 1)
    const closed = Promise.all(batch.deliveries.map(({ delivered }) => delivered))
    const isFirst = !this.#inFlight.has(key)
    if (isFirst) this.#inFlight.set(key, { closed, isStuck: false })
    // This continuation precedes that of the next batch, so the record gets the two steps in this order.
    await closed
    if (isFirst) this.#inFlight.delete(key)
    const error = await this.#memory.settle(tenant, key, batch.closing()!)
    if (!isUnclaimed) return error
    const left = this.#unclaimed.get(key)! - 1
    if (left === 0) this.#unclaimed.delete(key)
    else this.#unclaimed.set(key, left)
    return error
  }

  async #finish(
    queue: Queue,
    message: HeldMessage,
    settled: ReadonlyMap<string, Promise<Error | null>>,
  ): Promise<void> {
    const records = message.candidates.flatMap(({ keys }) => keys.map((key) => settled.get(key)!))
    const errors = await Promise.all([...message.waits, ...records])
    const name = laneOf(message.held.input)
    if (--queue.lanes.get(name)!.unfinished === 0) queue.lanes.delete(name)
    if (queue.lanes.size === 0) this.#queues.delete(queue.tenant)
    message.held.finish(errors.find((error) => error !== null) ?? null)
  }
}

function expire(queue: Queue, number: number): void {
  queue.overdue = Math.max(queue.overdue, number)
  queue.interrupt?.()
}

function laneOf({ publisher, topic }: Message): string {
  return `${publisher}\0${topic}`
}
