import { clientsHeapBytes } from '../../base/io/heap-limits.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import { MemoryBudget, type MemorySize } from './budget.ts'
import { MemoryGuard } from './guard.ts'
import { type Holder, shedLoad } from './shedding.ts'
import type { SubscriptionMemory } from './subscription-memory.ts'

/** The part of `heapBytesMax` that connections may hold while the heap is full of other things. */
const FULL_HEAP_SHARE = 1 / 4
/** The connections always get this part of the budget, even if stored routes exceed theirs. */
const CONNECTIONS_SHARE_MIN = 1 / 4
const WARNING_INTERVAL_MS = 60_000

export interface MemoryLimits {
  /** New connections are refused while this process and its workers together use more unreclaimable memory than this. */
  processBytesMax: number
  /** The size of V8's old-generation heap above which new connections are refused. Default: no limit. */
  heapBytesMax?: number
  /** The budget for all that clients make the process hold. */
  heldBytesMax: number
}

interface MemoryParts {
  clock: Pick<Clock, 'monotonic'>
  log: Logger
  subscriptions: SubscriptionMemory
  /** What API callers hold. They keep within a part of the budget themselves. */
  callerMemory?: { readonly heldBytes: number }
  /** The connections that can be closed to free memory. */
  holders(): Iterable<Holder>
}

/** Sizes the budget of a process's clients, and closes connections when it is exceeded. */
export class MemoryController implements MetricSource {
  readonly budget: MemoryBudget
  /** Why new connections are being refused, or null if they are accepted. */
  overload: string | null = null
  readonly #parts: MemoryParts
  readonly #guard: MemoryGuard
  #limits: MemoryLimits
  /** False while a search for connections to close is due, and until the next tick after one that has found too few. */
  #mayShed = true
  #shed = 0
  #warned = { refused: 0, atMs: Number.NEGATIVE_INFINITY }

  constructor(parts: MemoryParts, limits: MemoryLimits) {
    this.#parts = parts
    this.#limits = limits
    this.#guard = new MemoryGuard(limits.heapBytesMax ?? Number.POSITIVE_INFINITY, parts.clock)
    this.budget = new MemoryBudget({ monotonic: () => parts.clock.monotonic(), exceeded: () => this.#shedSoon() })
    parts.subscriptions.onGrown = () => this.#divide()
    this.#divide()
  }

  setLimits(limits: MemoryLimits): void {
    this.#limits = limits
    this.#divide()
  }

  /** Called after each sweep of the connections. */
  tick(): void {
    this.overload = this.#guard.check(this.#limits.processBytesMax)
    if (!this.#mayShed && this.budget.load > 1) this.overload ??= 'its clients hold more than mqtt.limits.heldBytesMax'
    this.#mayShed = true
    this.#divide()
    this.budget.turns.released()
    this.#warnOfRefusals()
  }

  collect(sink: MetricSink): void {
    const { subscriptions } = this.#parts
    const held = 'Memory that clients hold: unprocessed input, pending publishes and requests, and unsent output'
    sink.gauge('flockmq_mqtt_held_bytes', held, this.budget.bytes)
    const subscribed = "Memory of subscriptions: the cluster's routes, and the filters of this node's clients"
    sink.gauge('flockmq_mqtt_subscription_bytes', subscribed, subscriptions.bytes)
    const refused = 'Subscriptions refused because they exceeded their part of the memory budget'
    sink.counter('flockmq_mqtt_subscriptions_over_budget_total', refused, subscriptions.refused)
    sink.counter('flockmq_mqtt_shed_total', 'Connections closed because clients exceeded the memory budget', this.#shed)
  }

  /** Gives the connections what the subscriptions and the API's callers leave. */
  #divide(): void {
    const { heldBytesMax, heapBytesMax = Number.POSITIVE_INFINITY } = this.#limits
    const { subscriptions, callerMemory } = this.#parts
    const whole = { bytes: heldBytesMax, heapBytes: clientsHeapBytes(heapBytesMax) }
    const left = (key: keyof MemorySize): number =>
      Math.max(whole[key] - subscriptions[key] - (callerMemory?.heldBytes ?? 0), whole[key] * CONNECTIONS_SHARE_MIN)
    const heapBytes = Math.min(left('heapBytes'), heapBytesMax * (this.#guard.heapFull ? FULL_HEAP_SHARE : 1))
    subscriptions.budget = whole
    this.budget.setLimit({ bytes: left('bytes'), heapBytes })
  }

  #shedSoon(): void {
    if (!this.#mayShed) return
    this.#mayShed = false
    queueMicrotask(() => {
      const count = this.budget.load > 1 ? shedLoad(this.budget, this.#parts.holders()) : 0
      this.#shed += count
      this.#mayShed = count > 0 || this.budget.load <= 1
    })
  }

  #warnOfRefusals(): void {
    const { clock, log, subscriptions } = this.#parts
    const { refused, lastRefusedTenant: tenant, bytes: subscriptionBytes } = subscriptions
    if (refused === this.#warned.refused || clock.monotonic() - this.#warned.atMs < WARNING_INTERVAL_MS) return
    log.warn(
      { tenant, refused: refused - this.#warned.refused, subscriptionBytes },
      'Subscriptions refused for lack of memory: add memory, or raise mqtt.limits.heldBytesMax and --max-old-space-size',
    )
    this.#warned = { refused, atMs: clock.monotonic() }
  }
}
