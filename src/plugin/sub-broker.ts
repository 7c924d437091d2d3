import { BrokerError } from '../base/errors.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { backoffMs } from '../base/scheduling/backoff.ts'
import type { TenantId } from '../domain/ids.ts'
import { eventFailureReason } from '../events/catalogue.ts'
import type { BrokerAccess, Delivery, DeliveryResult, ReceiverRoute, SubBrokerPlugin } from './contract.ts'
import { type GuardOptions, PluginGuard } from './guard.ts'

/** Maximum number of messages in one `deliver()` call. */
const BATCH_MAX = 500
/**
 * Maximum number and total bytes of the messages that wait while the sub-broker plugin is busy with an earlier batch.
 */
const WAITING_MAX = 50_000
const WAITING_BYTES_MAX = 64 * 1024 * 1024

/**
 * Delay before retrying the plugin's `start()` after a failure, doubled on each retry. `start()` can fail while the
 * cluster is still forming.
 */
const START_PAUSE_MS = 1_000
const START_PAUSE_MS_MAX = 60_000

const RESULTS: readonly unknown[] = ['ok', 'no-receiver', 'overloaded', 'failed'] satisfies DeliveryResult[]

/**
 * A message to deliver through a plugin. `incarnation` is the version of the plugin's subscription that the message
 * matched.
 */
export interface RoutedDelivery extends Delivery {
  incarnation: number
}

interface Waiting {
  delivery: RoutedDelivery
  /**
   * Called with the result of delivering the message to the sub-broker plugin. Null if the publisher does not wait for
   * the result. In that case, a failure is counted as a dropped message.
   */
  done: ((error: Error | null) => void) | null
}

/**
 * Passes published messages to a plugin that delivers them to targets other than MQTT clients. Messages are passed in
 * order, one batch at a time. If the plugin throws or times out, every message in the batch fails, but the caller gets
 * no exception.
 */
export class SubBrokerDispatcher implements MetricSource {
  readonly name: string
  readonly #plugin: SubBrokerPlugin
  readonly #options: GuardOptions
  readonly #guard: PluginGuard
  #broker: BrokerAccess | null = null
  #waiting: Waiting[] = []
  #waitingBytes = 0
  #working: Promise<void> | null = null
  readonly #starting: BackgroundTask
  #accepted = 0
  #lost = 0

  constructor(plugin: SubBrokerPlugin, options: GuardOptions) {
    this.name = plugin.name
    this.#plugin = plugin
    this.#options = options
    this.#guard = new PluginGuard(plugin.name, options)
    this.#starting = new BackgroundTask(
      options.clock,
      () => this.#start(this.#broker!),
      (error, failures) => {
        options.logger.warn({ plugin: this.name, err: error }, 'Plugin in plugins.subBrokers failed to start: retrying')
        return backoffMs(failures, START_PAUSE_MS, START_PAUSE_MS_MAX)
      },
    )
  }

  /**
   * Starts the sub-broker plugin in the background, once the broker is running. Startup does not wait for the plugin,
   * because adding its subscriptions requires other nodes to be up.
   */
  serve(broker: BrokerAccess): void {
    this.#broker = broker
    this.#starting.run()
  }

  async #start(broker: BrokerAccess): Promise<null> {
    const change = (op: 'add' | 'remove') => (tenant: string, filter: string, receiver: string) =>
      broker.route({ op, tenant: tenant as TenantId, filter, broker: this.name, receiver })
    await this.#plugin.start({ add: change('add'), remove: change('remove') })
    return null
  }

  /**
   * Queues a message for delivery to the sub-broker plugin.
   * @param done called once with the result; null if the publisher does not wait for it
   */
  deliver(delivery: RoutedDelivery, done: ((error: Error | null) => void) | null): void {
    const waits = done !== null && this.#plugin.acknowledges ? done : null
    if (waits === null) done?.(null)
    const waiting = { delivery, done: waits }
    if (this.#waiting.length >= WAITING_MAX || this.#waitingBytes > WAITING_BYTES_MAX) {
      return this.#settle(waiting, 'overloaded')
    }
    this.#waiting.push(waiting)
    this.#waitingBytes += delivery.message.payload.length
    // Defer the call to the plugin, so that the other messages of this event loop iteration join the batch.
    this.#working ??= new Promise((resolve) => setImmediate(resolve)).then(() => this.#work())
  }

  /** Delivers the queued messages, then stops the plugin. */
  async stop(): Promise<void> {
    this.#starting.stop()
    await this.#working
    await this.#plugin.stop?.()
  }

  collect(sink: MetricSink): void {
    this.#guard.collect(sink)
    const help = 'Messages passed to a sub-broker plugin, by result.'
    sink.counter('flockmq_sub_broker_messages_total', help, this.#accepted, { plugin: this.name, result: 'taken' })
    sink.counter('flockmq_sub_broker_messages_total', help, this.#lost, { plugin: this.name, result: 'failed' })
    const waiting = 'Messages queued for a sub-broker plugin.'
    sink.gauge('flockmq_sub_broker_waiting', waiting, this.#waiting.length, { plugin: this.name })
  }

  async #work(): Promise<void> {
    while (this.#waiting.length > 0) {
      const batch = this.#waiting.splice(0, BATCH_MAX)
      for (const { delivery } of batch) this.#waitingBytes -= delivery.message.payload.length
      const results = await this.#guard.call<readonly DeliveryResult[]>(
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
      if (result === 'ok') this.#accepted++
      else this.#removeRoute(delivery)
      return done?.(null)
    }
    this.#lost++
    const { tenant, message } = delivery
    const { topic, qos, publisher } = message
    const error = new BrokerError(
      result === 'overloaded' ? 'OVERLOADED' : 'UNAVAILABLE',
      `Cannot deliver a message to receiver "${delivery.receiver}" of sub-broker "${this.name}": ${result}`,
    )
    if (done !== null) return done(error)
    const { events } = this.#options
    events.drop(result === 'overloaded' ? 'overload' : 'unavailable', tenant, publisher, topic, qos)
    if (!events.enabled('deliver.failed')) return
    const detail = { reason: eventFailureReason(error), topic, qos, count: 1, message: error.message }
    events.report('deliver.failed', tenant, publisher, 0, detail)
  }

  /**
   * Removes a plugin's subscription from the routing table, because the plugin reports that the subscriber no longer
   * exists. If the subscription has been added again in the meantime, it is kept.
   */
  #removeRoute({ tenant, filter, receiver, incarnation }: RoutedDelivery): void {
    const route: ReceiverRoute = { tenant, filter, broker: this.name, receiver, incarnation }
    this.#broker?.route({ op: 'remove', ...route }).catch((error: unknown) => {
      this.#options.logger.warn(
        { err: error, tenant, filter, receiver },
        'Cannot remove a stale subscription from the routing table',
      )
    })
  }
}

function isResult(result: unknown): boolean {
  return RESULTS.includes(result)
}
