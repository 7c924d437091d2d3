import type { Packet } from 'mqtt-packet'
import { idOf } from '../../durability/peer.ts'
import { Subscriber, type SubscriberOptions } from '../../durability/subscriber.ts'
import { CAPACITY_MS, type Capacity, type ConsumerRecord } from './checker.ts'
import { type Action, type ConsumerPlan, UNSTATED } from './plan.ts'
import { type Attempt, NEVER, Worker, type WorkHabits } from './worker.ts'

export interface ConsumerOptions extends Omit<SubscriberOptions, 'ackMsMax' | keyof ConsumerPlan> {
  plan: ConsumerPlan
  /** The window that the tenant's settings or a declared group state. */
  windowMax: number
  /** The id of the message that crashes it. */
  badJob: string | null
  /** The log of its queue. */
  attempts: Attempt<string>[]
}

/** What a consumer has observed on one connection. */
export interface Shift {
  readonly worker: Pick<Worker<string>, 'name' | 'endedMs' | 'heldMax' | 'omitted'>
  readonly plan: ConsumerPlan
  /** The smallest of the stated windows, or 65,535. */
  readonly window: number
  /** When it knew that it was subscribed. */
  subscribedMs: number
  /** The broker has read all that the consumer sent before this time. */
  confirmedMs: number
  /** Whether it ended with a DISCONNECT. */
  stopped: boolean
}

const BATCH_MS = 1_000
/** The broker's first estimate of a window. While that is too small, it must grow at least once in this many jobs' time. */
const ESTIMATE = { first: 32, jobsMax: 3 }

/**
 * A subscriber that runs a {@link Worker} on each connection. It records how many messages it could have taken, however
 * many it was sent. That follows from its habits, its stated window and the round trips that it measures.
 */
export class Consumer extends Subscriber implements ConsumerRecord {
  readonly plan: ConsumerPlan
  readonly consumed = new Set<string>()
  readonly capacities: Capacity[] = []
  readonly shifts: Shift[] = []
  paused = false
  /** The workers whose connection ended although this client did not close it. */
  readonly disconnectedWorkers: Worker<string>[] = []
  readonly #options: ConsumerOptions
  readonly #habits: WorkHabits<string>
  #worker: Worker<string> | null = null
  /** Whether it connects again when its worker has stopped. */
  #restarts = false
  #arrivingId = ''
  /** The last connection that this client closed itself. */
  #closed = 0
  #pingMs = 0
  /** When each PUBREC that awaits its PUBREL was sent, by packet id. */
  readonly #pubrecsMs = new Map<number, number>()
  /** The latest wait for a PUBREL. The broker must commit the PUBREC first, and the message keeps its place in the window. */
  #releaseMs = 0
  /** The most jobs that the current connection has held, and when it first held them. */
  #granted = { jobs: 0, atMs: 0 }

  constructor(options: ConsumerOptions) {
    super({ ...options, ...options.plan, ackMsMax: 0 })
    this.plan = options.plan
    this.#options = options
    this.#habits = {
      ...options.plan,
      batchMs: BATCH_MS,
      crashesOn: (id) => id === options.badJob,
    }
  }

  /** The number of PUBACKs that it has omitted. */
  get omitted(): number {
    return this.shifts.reduce((sum, { worker }) => sum + worker.omitted, 0)
  }

  /** Whether it has jobs that it is going to acknowledge. */
  get busy(): boolean {
    return this.#worker !== null && !this.paused && this.#worker.held > this.#worker.omitted
  }

  act(action: Action): void {
    switch (action) {
      case 'join':
        this.#restarts = true
        return this.join()
      case 'stop':
      case 'restart':
        this.#restarts = action === 'restart'
        return this.#worker === null ? this.#stopped() : this.#worker.stop(() => this.#stopped())
      case 'crash':
        return this.leave(false)
      case 'drop':
        return this.drop()
      case 'pause':
        this.paused = true
        return this.#worker?.pause()
      case 'resume':
        this.paused = false
        return this.#worker?.resume()
    }
  }

  /** Ends its habits, so that its queue drains quickly. */
  hurry(): void {
    Object.assign(this.#habits, { workMs: 0, batch: 1 })
    delete this.#habits.forgets
    this.act('resume')
  }

  override drop(): void {
    this.#closing()
    super.drop()
  }

  override leave(politely: boolean): void {
    this.#closing()
    super.leave(politely)
  }

  protected override connected(): void {
    super.connected()
    const { plan, attempts, windowMax } = this.#options
    const name = `${this.clientId}#${this.connection}`
    const worker = new Worker({ name, attempts, habits: this.#habits, around: this.around, crash: () => this.drop() })
    if (this.paused) worker.pause()
    this.#worker = worker
    this.#granted = { jobs: 0, atMs: this.around.now() }
    const window = Math.min(windowMax, this.receiveMaximum)
    const subscribedMs = this.subscribed ? this.around.now() : NEVER
    this.shifts.push({ worker, plan, window, subscribedMs, confirmedMs: 0, stopped: false })
    this.#probe()
  }

  protected override disconnected(): void {
    if (this.#closed !== this.connection) this.disconnectedWorkers.push(this.#worker!)
    else if (this.#shift.stopped) this.#shift.confirmedMs = this.around.now()
    if (!this.#shift.stopped) {
      // Jobs that were still running are abandoned, so starting them has freed no space.
      for (const each of this.capacities) if (each.atMs + each.runMs! > this.around.now()) each.messages = 0
    }
    this.#worker!.end()
    this.#worker = null
    this.#pubrecsMs.clear()
  }

  protected override received(packet: Packet): void {
    if (packet.cmd === 'publish') this.#arrivingId = idOf(packet)
    if (packet.cmd === 'suback') this.#shift.subscribedMs = this.around.now()
    super.received(packet)
  }

  protected override acknowledge(answer: Packet): void {
    if (this.#shift.stopped) return
    if (answer.cmd === 'pubcomp') {
      const pubrecMs = this.#pubrecsMs.get(answer.messageId!)
      if (pubrecMs !== undefined) this.#releaseMs = this.around.now() - pubrecMs
      this.#pubrecsMs.delete(answer.messageId!)
      return this.sendAnswer(answer)
    }
    const id = this.#arrivingId
    const qos = answer.cmd === 'pubrec' ? 2 : 1
    const acknowledge = () => {
      this.consumed.add(id)
      if (qos === 2) this.#pubrecsMs.set(answer.messageId!, this.around.now())
      this.sendAnswer(answer)
    }
    // Its PUBREC was lost. The subscriber checks that the packet id is the same.
    if (qos === 2 && this.consumed.has(id)) acknowledge()
    else this.#worker!.receive(id, qos, acknowledge)
  }

  protected override onPingResponse(): void {
    const atMs = this.around.now()
    const { workMs = 0, parallel = 1, batch = 1, forgets } = this.#habits
    const jobMs = typeof workMs === 'number' ? workMs : (workMs[0] + workMs[1]) / 2
    const [oldestPubrecMs = atMs] = this.#pubrecsMs.values()
    const exchangeMs = atMs - this.#pingMs + jobMs + Math.max(this.#releaseMs, atMs - oldestPubrecMs)
    const { active, heldMax } = this.#worker!
    const capacityWith = (jobs: number): number => {
      const window = jobs - (forgets === undefined ? 0 : 1)
      const windowMs = batch > window ? (exchangeMs + BATCH_MS) / window : exchangeMs / (window - (batch - 1))
      return active ? CAPACITY_MS / Math.max(jobMs / parallel, windowMs) : 0
    }
    if (heldMax > this.#granted.jobs) this.#granted = { jobs: heldMax, atMs }
    const isOpening = this.#shift.window === UNSTATED && atMs - this.#granted.atMs < ESTIMATE.jobsMax * exchangeMs
    this.capacities.push({
      atMs,
      messages: capacityWith(this.#shift.window),
      ...(isOpening && parallel > ESTIMATE.first && { opening: capacityWith(Math.max(ESTIMATE.first, heldMax)) }),
      runMs: parallel > 1 ? jobMs : 0,
    })
    this.#shift.confirmedMs = this.#pingMs
    this.#probe()
  }

  get #shift(): Shift {
    return this.shifts.at(-1)!
  }

  #closing(): void {
    this.#closed = this.connection
    if (this.#worker === null) return
    this.#worker.end()
    // A DISCONNECT in flight is lost with the connection.
    this.#shift.stopped = false
  }

  #stopped(): void {
    this.#closed = this.connection
    if (this.online) this.#shift.stopped = true
    this.part()
    if (this.#restarts) this.join()
  }

  #probe(): void {
    const worker = this.#worker!
    this.around.later(CAPACITY_MS, () => {
      if (worker.endedMs !== NEVER) return
      this.#pingMs = this.around.now()
      this.send({ cmd: 'pingreq' })
    })
  }
}
