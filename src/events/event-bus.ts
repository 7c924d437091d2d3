import { BrokerError } from '../base/errors.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { QoS } from '../domain/message.ts'
import { maskTokens, maskTokensIn } from '../rpc/access/token-masking.ts'
import { type DropReason, EVENTS, type EventDetail, type EventType, isEventType } from './catalogue.ts'
import { ClientDrops } from './client-drops.ts'
import type { BrokerEvent, EventPlugin } from './contract.ts'
import { DropCounters } from './drop-counters.ts'
import { QueueDrops } from './queue-drops.ts'

export interface EventBusOptions {
  clock: Clock
  logger: Logger
  drops?: DropCounters
}

/** The MQTT 5 reason code for each cause of a dropped message, where one exists. */
const DROP_REASON_CODES: { readonly [Reason in DropReason]?: number } = {
  'too-large': 0x95,
  'not-authorized': 0x87,
  quota: 0x97,
  rate: 0x96,
  overload: 0x97,
  unavailable: 0x88,
  unroutable: 0x83,
  'rule-refused': 0x99,
}

/**
 * Dispatches events to listeners.
 *
 * Call {@link enabled} before building an event's detail, so that an event without listeners costs only one lookup. A
 * listener that throws is counted and logged, and affects neither the broker nor other listeners.
 */
export class EventBus implements MetricSource {
  readonly drops: DropCounters
  readonly queueDrops = new QueueDrops()
  readonly clientDrops = new ClientDrops()
  /**
   * True if there is a listener for any event type that is emitted for individual MQTT messages. Hot paths check only
   * this field.
   */
  messages = false
  #clock: Clock
  readonly #logger: Logger
  readonly #byType = new Map<EventType, readonly EventPlugin[]>()
  readonly #failures = new Map<string, number>()

  constructor(options: EventBusOptions) {
    this.#clock = options.clock
    this.#logger = options.logger
    this.drops = options.drops ?? new DropCounters()
    for (const type of Object.keys(EVENTS) as EventType[]) this.#byType.set(type, [])
  }

  /** Adds a listener. Returns a function that removes it. */
  add(plugin: EventPlugin): () => void {
    const types = plugin.types ?? Object.keys(EVENTS)
    for (const type of types) {
      if (isEventType(type)) continue
      const message = `Cannot use event plugin "${plugin.name}": unknown event type "${type}"`
      throw new BrokerError('PLUGIN_FAILED', message)
    }
    for (const type of types as EventType[]) this.#byType.set(type, [...this.#byType.get(type)!, plugin])
    this.#updateMessagesFlag()
    return () => {
      for (const [type, plugins] of this.#byType) {
        this.#byType.set(
          type,
          plugins.filter((other) => other !== plugin),
        )
      }
      this.#updateMessagesFlag()
    }
  }

  /** Stamps later events with `clock`. A node opens its clock for civil time only after it has loaded its plugins. */
  useClock(clock: Clock): void {
    this.#clock = clock
  }

  /** True if this event type has a listener. */
  enabled(type: EventType): boolean {
    return this.#byType.get(type)!.length > 0
  }

  report<Type extends EventType>(
    type: Type,
    tenant: TenantId,
    clientId: string,
    reasonCode: number,
    detail: EventDetail<Type>,
  ): void {
    const plugins = this.#byType.get(type)!
    if (plugins.length > 0) this.#emit(plugins, type, tenant, clientId, reasonCode, detail)
  }

  #emit<Type extends EventType>(
    plugins: readonly EventPlugin[],
    type: Type,
    tenant: TenantId,
    clientId: string,
    reasonCode: number,
    detail: EventDetail<Type>,
  ): void {
    const event: BrokerEvent = {
      type,
      tenant: maskTokens(tenant) as TenantId,
      clientId: maskTokens(clientId),
      timeMs: this.#clock.now(),
      reasonCode,
      detail: maskTokensIn(detail as BrokerEvent['detail']),
    }
    for (const plugin of plugins) this.#dispatch(plugin, event)
  }

  /**
   * Counts dropped messages, and emits `message.dropped` if it has a listener. Every drop goes through here, so it
   * takes plain arguments instead of a detail object. `clientId` is the subscriber's, or the publisher's if no
   * subscriber gets the message.
   */
  drop(
    reason: DropReason,
    tenant: TenantId,
    clientId: string,
    topic: string,
    qos: QoS,
    count = 1,
    rule?: string,
  ): void {
    this.drops.add(tenant, reason, count)
    this.clientDrops.add(tenant, clientId, reason, count, this.#clock.now())
    if (reason === 'queue-full') {
      this.queueDrops.add(tenant, clientId, count)
      this.drops.overflows.add(tenant, maskTokens(clientId), count)
    }
    if (this.#byType.get('message.dropped')!.length === 0) return
    const detail = rule === undefined ? { reason, topic, qos, count } : { reason, topic, qos, count, rule }
    this.report('message.dropped', tenant, clientId, DROP_REASON_CODES[reason] ?? 0, detail)
  }

  /**
   * Reports that `rule` keeps a message from a subscriber whose filter is only partly allowed. That is routine, so it
   * is not counted as a drop, and reaches only the listeners that also follow every delivery, such as traces.
   */
  withhold(tenant: TenantId, clientId: string, topic: string, qos: QoS, rule: string): void {
    const followers = this.#byType.get('deliver.sent')!
    const plugins = this.#byType.get('message.dropped')!.filter((plugin) => followers.includes(plugin))
    const detail = { reason: 'not-authorized', topic, qos, count: 1, rule } as const
    this.#emit(plugins, 'message.dropped', tenant, clientId, DROP_REASON_CODES['not-authorized']!, detail)
  }

  collect(sink: MetricSink): void {
    this.drops.collect(sink)
    for (const [plugin, count] of this.#failures) {
      sink.counter('flockmq_event_plugin_failures_total', 'Exceptions thrown by event plugins.', count, { plugin })
    }
  }

  #updateMessagesFlag(): void {
    this.messages = [...this.#byType].some(([type, plugins]) => plugins.length > 0 && 'perMessage' in EVENTS[type])
  }

  #dispatch(plugin: EventPlugin, event: BrokerEvent): void {
    try {
      plugin.report(event)
    } catch (error) {
      const count = (this.#failures.get(plugin.name) ?? 0) + 1
      this.#failures.set(plugin.name, count)
      // Log a plugin's exception only when its failure count is a power of two, because a broken plugin throws on every
      // event.
      if ((count & (count - 1)) !== 0) return
      this.#logger.warn({ plugin: plugin.name, type: event.type, count, err: error }, 'Event plugin threw an exception')
    }
  }
}
