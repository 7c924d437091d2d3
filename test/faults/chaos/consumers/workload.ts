/** Ordinary consumers on queues that are small enough to overflow. The chaos test and the simulator both run this workload. */
import { check, newHistory, type Publish } from '../../durability/checker.ts'
import type { ClientEnvironment, PeerOptions } from '../../durability/peer.ts'
import { Publisher } from '../../durability/publisher.ts'
import { checkDrops, type Failed, type KeyRecord, type QueueLimits } from './checker.ts'
import { Consumer } from './consumer.ts'
import { checkJobs, type Finding } from './jobs.ts'
import { isGroup, isStored, joinsLater, type QueuePlan } from './plan.ts'
import { Timeouts } from './timeouts.ts'
import { type Attempt, NEVER } from './worker.ts'

export const TENANT = 'consumers'
export const QUEUE_MESSAGES_MAX = 300

/** Each publisher has at most this share of a queue in flight, so that one slow commit cannot fill the queue. */
const IN_FLIGHT_SHARE = 1 / 40
/** The default of `groupSilenceSecondsMax`. */
const ORDERED_TIMEOUT_MS = 60_000
/** A healthy node notices a broken connection within this time. */
const BREAK_MS = 50
const POLL_MS = 500
const SUBSCRIBE_MS_MAX = 60_000

export interface ConsumerCluster extends Omit<ClientEnvironment, 'history'> {
  /** The limits that {@link TENANT} has. */
  limits: QueueLimits
  /** Its setting, and that of the declared groups. With one, members that hang or omit a PUBACK never make up for it. */
  ackTimeoutSeconds?: number
  sendMaximum?: number
  /** The interval at which the publishers send what is due. Default 20. */
  burstMs?: number
  failed: Failed
  /** Whether a slow node has moved this client to another node at about that time. */
  wasMoved?: (clientId: string, atMs: number) => boolean
  /** Distinguishes the client ids and topics from those of earlier workloads on the cluster. */
  prefix: string
  queues: readonly QueuePlan[]
  /** Each publisher is a gateway for this many devices with two topics each, and uses one QoS. By default, all share one topic. */
  devices?: number
  /** Returns the ids of a declared group's dead letters. */
  deadLetters?: (plan: QueuePlan) => Promise<string[]>
}

interface Queue {
  plan: QueuePlan
  consumers: Consumer[]
  attempts: Attempt<string>[]
  badJob: string | null
  deadLetters: string[]
}

export function filterOf(prefix: string): string {
  return `${prefix}/jobs/#`
}

export class ConsumerWorkload {
  readonly counts = {
    consumersAcknowledged: 0,
    consumersRefused: 0,
    consumersDeliveries: 0,
    consumersOmittedPubacks: 0,
    droppedTooSlow: 0,
    droppedSlowMember: 0,
    droppedOpening: 0,
    droppedCutOff: 0,
    droppedWithCleanSession: 0,
    deadLetters: 0,
    disconnectedAfterTimeout: 0,
  }
  readonly #cluster: ConsumerCluster
  readonly #history = newHistory()
  readonly #publishers: Publisher[]
  readonly #queues: Queue[]

  constructor(cluster: ConsumerCluster) {
    const { prefix, queues, devices = 0, sendMaximum = NEVER } = cluster
    this.#cluster = cluster
    const optionsOf = (name: string): Omit<PeerOptions, 'version'> => ({
      clientId: `${prefix}-${name.replace(/^\$\w+\//, 'member-')}`,
      username: `${TENANT}/user`,
      surroundings: { ...cluster, history: this.#history },
      redialMsMax: 200,
    })
    const window = Math.ceil(cluster.limits.queueMessagesMax * IN_FLIGHT_SHARE)
    this.#publishers = ([5, 4, 5, 5] as const).map((version, i) => {
      const options = { ...optionsOf(`device${i + 1}`), version, window }
      if (devices === 0) return new Publisher({ ...options, topics: [`${prefix}/jobs`] })
      const topics = Array.from({ length: 2 * devices }, (_, n) => `${prefix}/jobs/${i + 1}-${n >> 1}/${n % 2}`)
      return new Publisher({ ...options, topics, qos: i < 2 ? 1 : 2 })
    })
    this.#queues = queues.map((plan) => {
      const { name, declared } = plan
      const attempts: Attempt<string>[] = []
      const badJob = plan.badJob === undefined ? null : `${this.#publishers[0]!.clientId}-${plan.badJob}`
      const filter = filterOf(prefix)
      const consumers = plan.consumers.map(
        (each, i) =>
          new Consumer({
            ...optionsOf(isGroup(plan) ? `${name}-${i + 1}` : name),
            plan: each,
            filter: isGroup(plan) ? `${name}/${filter}` : filter,
            grantedQos: declared === undefined ? each.qos : 1,
            windowMax: Math.min(sendMaximum, declared?.window ?? NEVER),
            attempts,
            badJob,
          }),
      )
      const members = consumers.map(({ clientId }) => clientId)
      if (isGroup(plan)) this.#history.sessions.push({ name, filter, sinceMs: 0, members })
      return { plan, consumers, attempts, badJob, deadLetters: [] }
    })
  }

  get #consumers(): Consumer[] {
    return this.#queues.flatMap(({ consumers }) => consumers)
  }

  /** Connects the clients that do not join later, and waits for their subscriptions. */
  async start(): Promise<void> {
    const consumers = this.#consumers.filter(({ plan }) => !joinsLater(plan))
    for (const peer of [...this.#publishers, ...consumers]) peer.join()
    for (let ms = 0; !consumers.every(({ subscribed }) => subscribed); ms += POLL_MS) {
      if (ms > SUBSCRIBE_MS_MAX) throw new Error('Not all consumers could subscribe')
      await this.#sleep(POLL_MS)
    }
  }

  /** Publishes for `ms`, at each of the rates per second for an equal time. The consumers follow their scripts meanwhile. */
  async load(rates: readonly number[], ms: number): Promise<void> {
    const { random, later, now, burstMs = 20 } = this.#cluster
    const consumers = this.#consumers
    for (const consumer of consumers) {
      for (const [at, action] of consumer.plan.script ?? []) later(at * ms, () => consumer.act(action))
    }
    let due = 0
    for (let startMs = now(), share = 0; share < 1; share = (now() - startMs) / ms) {
      for (due += (rates[Math.floor(share * rates.length)]! * burstMs) / 1_000; due >= 1; due--) {
        const publisher = this.#publishers[random.below(this.#publishers.length)]!
        if (publisher.budget === 0) publisher.produce(1)
      }
      for (const consumer of consumers) {
        const { roamMs } = consumer.plan
        if (roamMs !== undefined && consumer.online && random.float() < burstMs / roamMs) consumer.drop()
      }
      await this.#sleep(burstMs)
    }
  }

  /** Waits until the queues are empty, or none has delivered a message of the load for `silenceMs`. Returns the violations. */
  async drain(silenceMs: number): Promise<string[]> {
    const { ackTimeoutSeconds = 0, deadLetters } = this.#cluster
    const { publishes, deliveries } = this.#history
    for (const { plan, consumers } of this.#queues) {
      for (const consumer of consumers) {
        const timesOut = isGroup(plan) && ackTimeoutSeconds > 0
        if (timesOut && consumer.paused) continue
        consumer.hurry()
        // MQTT resends a message to the same client only on a new connection.
        if (!timesOut && consumer.omitted > 0) consumer.drop()
        // Only this session can finish the QoS 2 deliveries that it has begun.
        if (consumer.plan.qos === 2 && !consumer.plan.transient && !plan.declared) consumer.act('join')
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
        .map(({ plan }) => `stuck: ${plan.name} receives no new message`)
      const needsMessage = stuck.length > 0
      for (const { idle, clientId, waitsFor } of this.#publishers) {
        if (!idle) stuck.push(`stuck: ${clientId} waits for ${waitsFor}`)
      }
      for (const { busy, clientId } of this.#consumers) if (busy) stuck.push(`stuck: ${clientId} still gets jobs`)
      for (const queue of this.#queues) if (queue.plan.declared) queue.deadLetters = await deadLetters!(queue.plan)
      if (silentMs > silenceMs) return [...this.#verify(), ...stuck]
      if (needsMessage && this.#publishers[0]!.idle) this.#publishers[0]!.produce(1)
      if (stuck.length > 0 || deliveries.length > delivered) continue
      const violations = this.#verify()
      // Only a missing message can still arrive.
      if (!violations.some((violation) => violation.startsWith('lost'))) return violations
    }
  }

  /** Checks the windows, the order of processing, the repeats and the dead letters. That needs a clock that never stalls. */
  checkJobs(): Finding[] {
    const { failed } = this.#cluster
    const { publishes } = this.#history
    return this.#queues.flatMap(({ consumers, ...queue }) => {
      const timeoutMs = this.#timeoutMsOf(queue.plan)
      const shifts = consumers.flatMap((consumer) => consumer.shifts)
      return checkJobs({ ...queue, shifts, publishes, timeoutMs, failed })
    })
  }

  end(): void {
    for (const peer of [...this.#publishers, ...this.#consumers]) peer.leave(true)
  }

  #verify(): string[] {
    const { limits, failed } = this.#cluster
    const { publishes, deliveries } = this.#history
    const verdicts = this.#queues.map((queue) => {
      const { plan, consumers, deadLetters } = queue
      const ended = publishes.filter((publish) => this.#endedWithCleanSession(queue, publish)).map(({ id }) => id)
      const exempt = new Set([...ended, ...deadLetters])
      const record = {
        name: plan.name,
        isGroup: isGroup(plan),
        keys: this.#keysOf(queue),
        consumers,
        exempt,
      }
      return { ended: ended.length, ...checkDrops(record, publishes, limits, failed) }
    })
    Object.assign(this.counts, {
      consumersAcknowledged: publishes.filter(({ outcome }) => outcome === 'ok').length,
      consumersRefused: publishes.filter(({ outcome }) => outcome === 'failed').length,
      consumersDeliveries: deliveries.length,
      consumersOmittedPubacks: this.#consumers.reduce((sum, { omitted }) => sum + omitted, 0),
      deadLetters: this.#queues.flatMap(({ deadLetters }) => deadLetters).length,
      droppedWithCleanSession: verdicts.reduce((sum, { ended }) => sum + ended, 0),
      droppedTooSlow: verdicts.reduce((sum, { tooSlow }) => sum + tooSlow, 0),
      droppedOpening: verdicts.reduce((sum, { opening }) => sum + opening, 0),
      droppedSlowMember: verdicts.reduce((sum, { slowMember }) => sum + slowMember, 0),
      droppedCutOff: verdicts.reduce((sum, { cutOff }) => sum + cutOff, 0),
    })
    // Each member of an ordered group receives a publisher's messages in order, unless another member returns some.
    const sessions = this.#queues
      .filter(({ plan, consumers }) => plan.orderKey !== undefined && isStored(plan) && consumers.length === 1)
      .map(({ consumers }) => ({ name: consumers[0]!.clientId, filter: '#', sinceMs: 0 }))
    const disorder = check({ ...this.#history, sessions }).filter(({ kind }) => kind === 'order')
    const others = [...check(this.#history), ...disorder]
      // `checkDrops` and `checkJobs` require a reason for each of these, and count them.
      .filter(({ kind }) => kind !== 'lost' && kind !== 'passed-on')
      .map(({ kind, session, detail }) => `${kind}: ${detail} (${session})`)
    return [...verdicts.flatMap(({ violations }) => violations), ...this.#wrongDisconnects(), ...others]
  }

  /** Being offline excuses drops, so the broker must not be the cause of it. */
  #wrongDisconnects(): string[] {
    const { failed, wasMoved } = this.#cluster
    const violations: string[] = []
    this.counts.disconnectedAfterTimeout = 0
    for (const { plan, consumers, attempts } of this.#queues) {
      const timeouts = plan.declared && new Timeouts(attempts, this.#timeoutMsOf(plan))
      for (const { clientId, disconnectedWorkers } of consumers) {
        for (const worker of disconnectedWorkers) {
          const { endedMs } = worker
          if (failed(endedMs, endedMs) || wasMoved?.(clientId, endedMs)) continue
          if (timeouts?.explainsEndOf(worker)) this.counts.disconnectedAfterTimeout++
          else violations.push(`disconnected: ${clientId} at ${endedMs.toFixed(0)} ms`)
        }
      }
    }
    return violations
  }

  #timeoutMsOf(plan: QueuePlan): number {
    const { ackTimeoutSeconds } = this.#cluster
    if (ackTimeoutSeconds && isGroup(plan)) return ackTimeoutSeconds * 1_000
    return plan.orderKey === undefined ? NEVER : ORDERED_TIMEOUT_MS
  }

  #keysOf({ plan: { orderKey }, consumers }: Queue): KeyRecord[] {
    if (orderKey === undefined) return []
    const { publishes, deliveries } = this.#history
    const byName = new Map<string, KeyRecord>()
    const byId = new Map<string, KeyRecord>()
    for (const { id, publisher, topic } of publishes) {
      const name = { publisher, topic, level3: topic.split('/')[2] ?? topic }[orderKey]
      const key = byName.get(name) ?? { share: 0, deliveries: [] }
      key.share += 1 / publishes.length
      byName.set(name, key)
      byId.set(id, key)
    }
    for (const { id, session, atMs } of deliveries) {
      const consumer = consumers.find(({ clientId }) => clientId === session)
      if (consumer !== undefined) byId.get(id)?.deliveries.push({ consumer, atMs })
    }
    return [...byName.values()]
  }

  /** Whether a missing message may have ended with a clean session, or with a node that held it only in memory. */
  #endedWithCleanSession({ plan, consumers, attempts }: Queue, publish: Publish): boolean {
    const { id, qos, outcome, sentMs, answeredMs } = publish
    if (outcome !== 'ok' || plan.declared || consumers.some(({ consumed }) => consumed.has(id))) return false
    const { failed } = this.#cluster
    if (!isStored(plan) && failed(sentMs, answeredMs!)) return true
    return consumers.some(({ plan: member, shifts, got }) => {
      if (!member.transient) return false
      if (!isGroup(plan)) {
        const shift = shifts.findLast(({ subscribedMs }) => subscribedMs <= sentMs)
        if (shift === shifts.at(-1)) return false
        // If the session received a later message instead, its end did not lose this one.
        const later = this.#idsAfter(publish)
        return got.has(id) || !attempts.some((attempt) => attempt.worker === shift?.worker && later.has(attempt.id))
      }
      return shifts.some(({ worker: { endedMs }, stopped }) => {
        if (endedMs === NEVER) return false
        if (!isStored(plan) && endedMs > sentMs && failed(endedMs, endedMs)) return true
        // The broker may have sent it into a connection that was already broken.
        const mayBeSent =
          got.has(id) ||
          ((!stopped || failed(endedMs, endedMs)) && (sentMs < endedMs + BREAK_MS || failed(endedMs, sentMs)))
        return qos === 2 && member.qos === 2 && mayBeSent
      })
    })
  }

  /** Returns the messages that must arrive after this one. */
  #idsAfter({ publisher, topic, qos, number }: Publish): Set<string> {
    const later = this.#history.publishes.filter(
      (each) => each.publisher === publisher && each.topic === topic && each.qos === qos && each.number > number,
    )
    return new Set(later.map(({ id }) => id))
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#cluster.later(ms, resolve))
  }
}
