import { BrokerError } from '../base/errors.ts'
import type { TenantId } from '../base/ids.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { failureWord } from '../events/catalogue.ts'
import type { BrokerAccess, Delivery, DeliveryResult, ReceiverRoute, SubBrokerPlugin } from './contract.ts'
import { type GuardOptions, PluginGuard } from './guard.ts'

/** Messages in one call. */
const BATCH_MAX = 500
/** Messages that wait while the plugin is busy, and their bytes. */
const WAITING_MAX = 50_000
const WAITING_BYTES_MAX = 64 * 1024 * 1024

/** Between tries to start, doubled each time: a cluster that is forming has no routes yet. */
const START_PAUSE_MS = 1_000
const START_PAUSE_MS_MAX = 60_000

const RESULTS: readonly unknown[] = ['ok', 'no-receiver', 'overloaded', 'failed'] satisfies DeliveryResult[]

/** A message for one receiver, as the match gives it. */
export interface Handover extends Delivery {
  incarnation: number
}

interface Waiting {
  delivery: Handover
  /** Null where nobody waits: what is lost is counted then. */
  done: ((error: Error | null) => void) | null
}

/**
 * A sub-broker as routing sees it: takes one message at a time and never throws. The plugin gets them many at a time, in
 * order, one call after the other; a call that fails or is late failed for all its messages.
 */
export class SubBrokerGate implements MetricSource {
  readonly name: string
  readonly #plugin: SubBrokerPlugin
  readonly #options: GuardOptions
  readonly #guard: PluginGuard
  #broker: BrokerAccess | null = null
  #waiting: Waiting[] = []
  #waitingBytes = 0
  #working: Promise<void> | null = null
  #stopping = false
  #cancelStart = () => {}
  #taken = 0
  #lost = 0

  constructor(plugin: SubBrokerPlugin, options: GuardOptions) {
    this.name = plugin.name
    this.#plugin = plugin
    this.#options = options
    this.#guard = new PluginGuard(plugin.name, options)
  }

  /** The broker runs. What the plugin does now is not waited for: routes need other nodes. */
  serve(broker: BrokerAccess): void {
    this.#broker = broker
    void this.#start(broker, START_PAUSE_MS)
  }

  async #start(broker: BrokerAccess, pauseMs: number): Promise<void> {
    const change = (op: 'add' | 'remove') => (tenant: string, filter: string, receiver: string) =>
      broker.route({ op, tenant: tenant as TenantId, filter, broker: this.name, receiver })
    const { clock, logger } = this.#options
    try {
      await this.#plugin.start({ add: change('add'), remove: change('remove') })
    } catch (error) {
      if (this.#stopping) return
      logger.warn({ plugin: this.name, err: error }, 'A sub-broker did not start; it is tried again')
      const nextMs = Math.min(START_PAUSE_MS_MAX, pauseMs * 2)
      this.#cancelStart = clock.after(pauseMs, () => void this.#start(broker, nextMs))
    }
  }

  /** @param done called once; null: the publisher does not wait */
  deliver(delivery: Handover, done: ((error: Error | null) => void) | null): void {
    const waits = done !== null && this.#plugin.acknowledges ? done : null
    if (waits === null) done?.(null)
    const waiting = { delivery, done: waits }
    if (this.#waiting.length >= WAITING_MAX || this.#waitingBytes > WAITING_BYTES_MAX) {
      return this.#settle(waiting, 'overloaded')
    }
    this.#waiting.push(waiting)
    this.#waitingBytes += delivery.message.payload.length
    // What else this turn of the loop brings goes along.
    this.#working ??= new Promise((resolve) => setImmediate(resolve)).then(() => this.#work())
  }

  /** What waits is handed over first. */
  async stop(): Promise<void> {
    this.#stopping = true
    this.#cancelStart()
    await this.#working
    await this.#plugin.stop?.()
  }

  collect(sink: MetricSink): void {
    this.#guard.collect(sink)
    const help = 'Messages for receivers of a sub-broker.'
    sink.counter('flockmq_sub_broker_messages_total', help, this.#taken, { plugin: this.name, result: 'taken' })
    sink.counter('flockmq_sub_broker_messages_total', help, this.#lost, { plugin: this.name, result: 'failed' })
    const waiting = 'Messages that wait for a sub-broker.'
    sink.gauge('flockmq_sub_broker_waiting', waiting, this.#waiting.length, { plugin: this.name })
  }

  async #work(): Promise<void> {
    while (this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0, BATCH_MAX)
      for (const { delivery } of batch) this.#waitingBytes -= delivery.message.payload.length
      const results = await this.#guard.ask<readonly DeliveryResult[]>(
        'deliver',
        { tenant: batch[0]!.delivery.tenant, clientId: '' },
        () => this.#plugin.deliver(batch.map(({ delivery }) => delivery)),
        (answer) => Array.isArray(answer) && answer.length === batch.length && answer.every(isResult),
        () => batch.map(() => 'failed'),
      )
      for (const [index, waiting] of batch.entries()) this.#settle(waiting, results[index]!)
    }
    this.#working = null
  }

  #settle({ delivery, done }: Waiting, result: DeliveryResult): void {
    if (result === 'ok' || result === 'no-receiver') {
      if (result === 'ok') this.#taken++
      else this.#forget(delivery)
      return done?.(null)
    }
    this.#lost++
    const { tenant, message } = delivery
    const { topic, qos, publisher } = message
    const error = new BrokerError(
      result === 'overloaded' ? 'OVERLOADED' : 'UNAVAILABLE',
      `Cannot hand a message to "${delivery.receiver}" of sub-broker "${this.name}": ${result}`,
    )
    if (done !== null) return done(error)
    const { events } = this.#options
    events.drop(result === 'overloaded' ? 'overload' : 'unavailable', tenant, publisher, topic, qos)
    if (!events.enabled('deliver.failed')) return
    const detail = { reason: failureWord(error), topic, qos, count: 1, message: error.message }
    events.report('deliver.failed', tenant, publisher, 0, detail)
  }

  /** By its incarnation, so that one that was added again meanwhile stays. */
  #forget({ tenant, filter, receiver, incarnation }: Handover): void {
    const route: ReceiverRoute = { tenant, filter, broker: this.name, receiver, incarnation }
    this.#broker?.route({ op: 'remove', ...route }).catch((error: unknown) => {
      this.#options.logger.warn({ err: error, tenant, filter, receiver }, 'Could not remove a stale route')
    })
  }
}

function isResult(result: unknown): boolean {
  return RESULTS.includes(result)
}
