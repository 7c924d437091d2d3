/** Ordinary consumers on queues that are small enough to overflow. The chaos test and the simulator both run this workload. */
import { check, newHistory } from '../../durability/checker.ts'
import type { ClientEnvironment, PeerOptions } from '../../durability/peer.ts'
import { Publisher } from '../../durability/publisher.ts'
import { checkDrops, type Failed, type QueueLimits } from './checker.ts'
import { Consumer, type ConsumerOptions, type Habits } from './consumer.ts'

export const TENANT = 'consumers'
export const QUEUE_MESSAGES_MAX = 300

interface Profile extends Habits, Pick<ConsumerOptions, 'version' | 'qos' | 'receiveMaximum'> {
  /** What it does in each {@link ConsumerWorkload.load}: pause or go offline until its queue overflows, hang, or reconnect often. */
  upset?: 'pauses' | 'leaves' | 'hangs' | 'roams'
}

const V3 = { version: 4, qos: 1 } as const
const WINDOW_1 = { version: 5, qos: 1, receiveMaximum: 1 } as const
const WINDOW_20 = { version: 5, qos: 1, receiveMaximum: 20 } as const

/** The consumer of each session, and the members of each group. */
const QUEUES = {
  'window-1': [WINDOW_1],
  'window-20': [WINDOW_20],
  'window-1-qos2': [{ ...WINDOW_1, qos: 2 }],
  'roaming-qos2': [{ ...WINDOW_20, qos: 2, upset: 'roams' }],
  slow: [{ ...V3, workMs: 20 }],
  pausing: [{ ...WINDOW_20, upset: 'pauses' }],
  'leaving-qos2': [{ ...V3, qos: 2, upset: 'leaves' }],
  batching: [{ ...V3, batch: 50 }],
  forgetful: [{ ...V3, forgets: 7 }],
  '$share/window-1': [WINDOW_1],
  '$share/pausing': [{ ...WINDOW_20, upset: 'pauses' }],
  '$share/hanging': [
    { ...V3, upset: 'hangs' },
    { ...WINDOW_20, forgets: 3 },
    { ...WINDOW_20, batch: 10 },
  ],
  '$share/slow': [
    { ...V3, workMs: 40, upset: 'roams' },
    { ...WINDOW_1, workMs: 40 },
  ],
  '$share/qos2': [
    { ...WINDOW_1, qos: 2 },
    { ...WINDOW_20, qos: 2, upset: 'roams' },
    { ...V3, qos: 2, upset: 'leaves' },
  ],
  '$oshare/ordered': [WINDOW_1, { ...WINDOW_20, upset: 'roams' }],
  '$oshare/alone': [{ ...WINDOW_20, upset: 'pauses' }],
} satisfies Record<string, Profile[]>
export type QueueName = keyof typeof QUEUES

/** Each publisher has at most this share of a queue in flight, so that one slow commit cannot fill the queue. */
const IN_FLIGHT_SHARE = 1 / 40
const PACE_MS = 20
const ROAM_MS = 1_500
const POLL_MS = 500
const SUBSCRIBE_MS_MAX = 60_000

export interface ConsumerCluster extends Omit<ClientEnvironment, 'history'> {
  /** The limits that {@link TENANT} has. */
  limits: QueueLimits
  /** Whether it has `ackTimeoutSeconds`. Members that hang or omit a PUBACK then never make up for it. Default false. */
  hasAckTimeout?: boolean
  failed: Failed
  /** Distinguishes the client ids and topics from those of earlier workloads on the cluster. */
  prefix: string
  /** Default: all. */
  queues?: readonly QueueName[] | undefined
}

export class ConsumerWorkload {
  readonly counts = {
    consumersAcknowledged: 0,
    consumersRefused: 0,
    consumersDeliveries: 0,
    consumersOmittedPubacks: 0,
    droppedTooSlow: 0,
    droppedCutOff: 0,
  }
  readonly #cluster: ConsumerCluster
  readonly #history = newHistory()
  readonly #publishers: Publisher[]
  readonly #profiles = new Map<Consumer, Profile>()
  readonly #queues: { name: string; isGroup: boolean; consumers: Consumer[] }[]

  constructor(cluster: ConsumerCluster) {
    const { prefix, queues = Object.keys(QUEUES) as QueueName[] } = cluster
    this.#cluster = cluster
    const topic = `${prefix}/jobs`
    const optionsOf = (name: string): Omit<PeerOptions, 'version'> => ({
      clientId: `${prefix}-${name.replace(/^\$\w+\//, 'member-')}`,
      username: `${TENANT}/user`,
      surroundings: { ...cluster, history: this.#history },
      redialMsMax: 200,
    })
    const window = Math.ceil(cluster.limits.queueMessagesMax * IN_FLIGHT_SHARE)
    this.#publishers = ([5, 4, 5, 5] as const).map(
      (version, i) => new Publisher({ ...optionsOf(`device${i + 1}`), version, topics: [topic], window }),
    )
    this.#queues = queues.map((name) => {
      const isGroup = name.startsWith('$')
      const filter = isGroup ? `${name}/${topic}` : topic
      const consumers = QUEUES[name].map((profile: Profile, i) => {
        const consumer = new Consumer({ ...optionsOf(isGroup ? `${name}-${i + 1}` : name), ...profile, filter })
        this.#profiles.set(consumer, profile)
        return consumer
      })
      const members = consumers.map(({ clientId }) => clientId)
      if (isGroup) this.#history.sessions.push({ name, filter: topic, sinceMs: 0, members })
      return { name, isGroup, consumers }
    })
  }

  get #consumers(): Consumer[] {
    return [...this.#profiles.keys()]
  }

  /** Connects all clients, and waits for their subscriptions. */
  async start(): Promise<void> {
    for (const peer of [...this.#publishers, ...this.#consumers]) peer.join()
    for (let ms = 0; !this.#consumers.every(({ subscribed }) => subscribed); ms += POLL_MS) {
      if (ms > SUBSCRIBE_MS_MAX) throw new Error('Not all consumers could subscribe')
      await this.#sleep(POLL_MS)
    }
  }

  /** Publishes `rate` messages per second for `ms`. Consumers that pause or leave do so for a third of that time. */
  async load(rate: number, ms: number): Promise<void> {
    const { random, later, now } = this.#cluster
    for (const [consumer, { upset }] of this.#profiles) {
      if (upset === undefined || upset === 'roams') continue
      const fromMs = (random.float() * ms) / 8
      later(fromMs, () => (upset === 'leaves' ? consumer.leave(random.below(2) === 0) : consumer.pause()))
      if (upset !== 'hangs') later(fromMs + ms / 3, () => (upset === 'leaves' ? consumer.join() : consumer.resume()))
    }
    let due = 0
    for (const endMs = now() + ms; now() < endMs; await this.#sleep(PACE_MS)) {
      for (due += (rate * PACE_MS) / 1_000; due >= 1; due--) {
        const publisher = this.#publishers[random.below(this.#publishers.length)]!
        if (publisher.budget === 0) publisher.produce(1)
      }
      for (const [consumer, { upset }] of this.#profiles) {
        if (upset === 'roams' && consumer.online && random.below(ROAM_MS / PACE_MS) === 0) consumer.drop()
      }
    }
  }

  /** Waits until the queues are empty, or none has delivered a message of the load for `silenceMs`. Returns the violations. */
  async drain(silenceMs: number): Promise<string[]> {
    const { hasAckTimeout } = this.#cluster
    const { publishes, deliveries } = this.#history
    for (const { isGroup, consumers } of this.#queues) {
      for (const consumer of consumers) {
        const timesOut = isGroup && hasAckTimeout
        if (timesOut && this.#profiles.get(consumer)!.upset === 'hangs') continue
        consumer.hurry()
        // MQTT resends a message to the same client only on a new connection.
        if (!timesOut && consumer.omitted.length > 0) consumer.drop()
      }
    }
    const loaded = publishes.map(({ id }) => id)
    let progress = 0
    for (let silentMs = 0; ; silentMs += POLL_MS) {
      const delivered = deliveries.length
      await this.#sleep(POLL_MS)
      const before = progress
      progress = this.#consumers.reduce((sum, { consumed }) => sum + loaded.filter((id) => consumed.has(id)).length, 0)
      if (progress > before) silentMs = 0
      // A stalled feed must not pass for an excused drop, so each queue has to deliver a message from after the load.
      const last = publishes.slice(loaded.length)
      const stuck = this.#queues
        .filter(({ consumers }) => !last.some(({ id }) => consumers.some(({ consumed }) => consumed.has(id))))
        .map(({ name }) => `stuck: ${name} receives no new message`)
      const needsMessage = stuck.length > 0
      for (const { idle, clientId, waitsFor } of this.#publishers) {
        if (!idle) stuck.push(`stuck: ${clientId} waits for ${waitsFor}`)
      }
      if (silentMs > silenceMs) return [...this.#verify(), ...stuck]
      if (needsMessage && this.#publishers[0]!.idle) this.#publishers[0]!.produce(1)
      if (stuck.length > 0 || deliveries.length > delivered) continue
      const violations = this.#verify()
      // Only a missing message can still arrive.
      if (!violations.some((violation) => violation.startsWith('lost'))) return violations
    }
  }

  end(): void {
    for (const peer of [...this.#publishers, ...this.#consumers]) peer.leave(true)
  }

  #verify(): string[] {
    const { limits, failed } = this.#cluster
    const { publishes, deliveries } = this.#history
    const verdicts = this.#queues.map((queue) => checkDrops(queue, publishes, limits, failed))
    Object.assign(this.counts, {
      consumersAcknowledged: publishes.filter(({ outcome }) => outcome === 'ok').length,
      consumersRefused: publishes.filter(({ outcome }) => outcome === 'failed').length,
      consumersDeliveries: deliveries.length,
      consumersOmittedPubacks: this.#consumers.flatMap(({ omitted }) => omitted).length,
      droppedTooSlow: verdicts.reduce((sum, { tooSlow }) => sum + tooSlow, 0),
      droppedCutOff: verdicts.reduce((sum, { cutOff }) => sum + cutOff, 0),
    })
    // Being offline excuses drops, so the broker must not be the cause of it.
    const disconnects = this.#consumers.flatMap(({ clientId, disconnectsMs }) =>
      disconnectsMs.filter((ms) => !failed(ms, ms)).map((ms) => `disconnected: ${clientId} at ${ms.toFixed(0)} ms`),
    )
    // Each member of an ordered group receives a publisher's messages in order, unless another member returns some.
    const sessions = this.#queues
      .filter(({ name, consumers }) => name.startsWith('$oshare') && consumers.length === 1)
      .map(({ consumers }) => ({ name: consumers[0]!.clientId, filter: '#', sinceMs: 0 }))
    const disorder = check({ ...this.#history, sessions }).filter(({ kind }) => kind === 'order')
    const others = [...check(this.#history), ...disorder]
      .filter(({ kind }) => kind !== 'lost')
      .map(({ kind, session, detail }) => `${kind}: ${detail} (${session})`)
    return [...verdicts.flatMap(({ violations }) => violations), ...disconnects, ...others]
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#cluster.later(ms, resolve))
  }
}
