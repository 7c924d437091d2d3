/**
 * Decides whether a queue may have dropped a message. The broker's own report of a full queue proves nothing, because a
 * slow feed fills a queue too. The checker therefore replays the publishes through a model queue, which drains at the speed
 * that the consumers recorded for themselves, and excuses only what that queue would have dropped.
 */
import type { Publish } from '../../durability/checker.ts'

/** The model drains at this share of the consumers' speed, which allows for jitter and for the start of a feed. */
const SPEED_SHARE = 0.75
/** The model holds this share of the limit. A real queue also holds messages that are in flight or not yet trimmed. */
const LIMIT_SHARE = 0.7

export const CAPACITY_MS = 100

/** In the {@link CAPACITY_MS} that ended at `atMs`, a consumer was connected and could have taken this many messages. */
export interface Capacity {
  atMs: number
  messages: number
  /** Set while the broker's estimate of its window is still growing: how many it could have taken with that window. */
  opening?: number
  /** How long those messages stay in the queue, if the consumer runs them in parallel. */
  runMs?: number
}

export interface ConsumerRecord {
  /** The ids of the messages that arrived. */
  readonly got: ReadonlySet<string>
  /** The ids of the messages that the broker need not send again. */
  readonly consumed: ReadonlySet<string>
  readonly capacities: readonly Capacity[]
}

export interface QueueLimits {
  queueMessagesMax: number
  queueDropPolicy: 'oldest' | 'newest' | 'refuse'
}

/** An ordering key, with its share of the publishes and its deliveries in the order of their arrival. */
export interface KeyRecord {
  share: number
  deliveries: { consumer: ConsumerRecord; atMs: number }[]
}

/** The queue of a session, with its one consumer, or of a group, with its members. */
export interface QueueRecord {
  name: string
  isGroup: boolean
  /** Empty unless it is an ordered group. */
  keys?: readonly KeyRecord[]
  /** The messages that it need not deliver, although they took space. */
  exempt?: ReadonlySet<string>
  consumers: readonly ConsumerRecord[]
}

/** Whether a node was down, cut off or recovering at any time in the interval. */
export type Failed = (fromMs: number, untilMs: number) => boolean

export interface DropVerdict {
  violations: string[]
  /** Drops that are excused because the consumers were too slow, paused or offline. */
  tooSlow: number
  /** Further drops that are excused because one member of an ordered group was too slow for its own keys. */
  slowMember: number
  /** Further drops that are excused because a node's failure may have cut the consumers off from their queue. */
  cutOff: number
  /** Further drops that are excused because the estimated window of a consumer with many parallel jobs was still growing. */
  opening: number
}

type Arrival = Pick<Publish, 'id' | 'qos' | 'sends' | 'sentMs' | 'answeredMs' | 'outcome'>

/** Checks a drained queue that was subscribed to all the publishes. */
export function checkDrops(
  { name, isGroup, keys = [], exempt, consumers }: QueueRecord,
  publishes: readonly Arrival[],
  { queueMessagesMax: limit, queueDropPolicy: policy }: QueueLimits,
  failed: Failed,
): DropVerdict {
  const arrivals = publishes.toSorted((a, b) => arrivalMs(a) - arrivalMs(b))
  const isKeyed = keys.length > 0 && consumers.length > 1
  const all = consumers.flatMap((consumer) => consumer.capacities).sort((a, b) => a.atMs - b.atMs)
  const capacities = isKeyed ? keyedCapacities(consumers, keys, ({ messages }) => messages) : all
  const withoutFailures = (some: Capacity[]) => some.filter(({ atMs }) => !failed(atMs, atMs))
  const granted = ({ messages, opening = messages }: Capacity) => Math.min(messages, opening)
  const whileOpening = isKeyed
    ? keyedCapacities(consumers, keys, granted)
    : all.map((each) => ({ ...each, messages: granted(each) }))
  const models = {
    tooSlow: modelDrops(arrivals, all, limit),
    slowMember: modelDrops(arrivals, capacities, limit),
    cutOff: modelDrops(arrivals, withoutFailures(capacities), limit),
    opening: modelDrops(arrivals, withoutFailures(whileOpening), limit),
  }
  const excused = { tooSlow: 0, slowMember: 0, cutOff: 0, opening: 0 }
  const lost = new Map<string, Arrival[]>()
  for (const [index, arrival] of arrivals.entries()) {
    if (arrival.outcome !== 'ok' || consumers.some(({ consumed }) => consumed.has(arrival.id))) continue
    if (exempt?.has(arrival.id)) continue
    const wasSent = consumers.some(({ got }) => got.has(arrival.id))
    // A message is dropped before `limit` others follow it, unless a member returns it to its group later, or other keys pass it.
    const until = wasSent || isKeyed ? arrivals.length : Math.min(arrivals.length, index + limit + 1)
    // Capacity is recorded in steps, so a full model does not drop at every arrival.
    const from = Math.max(0, index - Math.ceil(limit * (1 - LIMIT_SHARE)))
    const excuse = (['tooSlow', 'slowMember', 'cutOff', 'opening'] as const).find((kind) => {
      const drops = models[kind]
      return drops[until]! > drops[from]! && Object.values(excused).reduce((a, b) => a + b) < drops.at(-1)!
    })
    const report = (why: string) => void (lost.get(why)?.push(arrival) ?? lost.set(why, [arrival]))
    if (policy === 'refuse') report('its policy is "refuse"')
    else if (wasSent && !isGroup) report('they were in flight')
    else if (excuse === undefined) report('its consumers could have taken them')
    else excused[excuse]++
  }
  const violations = [...lost].map(([why, all]) => {
    const [first, last] = [all[0]!, all.at(-1)!].map((each) => `${each.id} at ${arrivalMs(each).toFixed(0)} ms`)
    return `lost: ${name} lacks ${all.length} messages although ${why}, from ${first} to ${last}`
  })
  return { violations, ...excused }
}

/** Returns the highest load of an ordered group in each interval at which every member keeps up with its keys. */
function keyedCapacities(
  consumers: readonly ConsumerRecord[],
  keys: readonly KeyRecord[],
  messagesOf: (capacity: Capacity) => number,
): Capacity[] {
  const lowest = new Map<number, Capacity>()
  for (const consumer of consumers) {
    for (const capacity of consumer.capacities) {
      const { atMs, runMs = 0 } = capacity
      const share = keys.reduce((sum, key) => sum + (mayOwn(consumer, key, atMs) ? key.share : 0), 0)
      if (share === 0) continue
      const interval = Math.floor(atMs / CAPACITY_MS)
      const before = lowest.get(interval)
      lowest.set(interval, {
        atMs,
        messages: Math.min(messagesOf(capacity) / share, before?.messages ?? Number.POSITIVE_INFINITY),
        runMs: Math.max(runMs, before?.runMs ?? 0),
      })
    }
  }
  return [...lowest.values()].sort((a, b) => a.atMs - b.atMs)
}

/** Between two deliveries to the same member, a key belongs to that member. At other times, its owner is unknown. */
function mayOwn(consumer: ConsumerRecord, { deliveries }: KeyRecord, atMs: number): boolean {
  const next = deliveries.findIndex((delivery) => delivery.atMs > atMs)
  if (next <= 0) return true
  const owner = deliveries[next]!.consumer
  return owner === consumer || owner !== deliveries[next - 1]!.consumer
}

/** Returns how many messages the model has dropped before each arrival, and finally their total. */
function modelDrops(arrivals: readonly Arrival[], capacities: readonly Capacity[], limit: number): number[] {
  const drops = [0]
  let depth = 0
  let next = 0
  let running: { untilMs: number; messages: number }[] = []
  for (const arrival of arrivals) {
    for (; next < capacities.length && capacities[next]!.atMs <= arrivalMs(arrival); next++) {
      const { atMs, messages, runMs = 0 } = capacities[next]!
      const taken = Math.min(depth, messages * SPEED_SHARE)
      depth -= taken
      if (taken > 0) running.push({ untilMs: atMs + runMs, messages: taken })
    }
    running = running.filter(({ untilMs }) => untilMs > arrivalMs(arrival))
    const space = limit * LIMIT_SHARE - running.reduce((sum, { messages }) => sum + messages, 0)
    // Each transmission of a QoS 1 message may have been stored.
    depth += arrival.qos === 1 ? arrival.sends : 1
    const excess = Math.max(0, depth - space)
    depth -= excess
    drops.push(drops.at(-1)! + excess)
  }
  return drops
}

function arrivalMs({ answeredMs, sentMs }: Arrival): number {
  return answeredMs ?? sentMs
}
