import { setTimeout as delay } from 'node:timers/promises'
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import { newHistory, owed, type Session } from '../durability/checker.ts'
import type { ClientEnvironment, Peer, PeerOptions } from '../durability/peer.ts'
import { untilReal } from '../durability/process-node.ts'
import { Publisher } from '../durability/publisher.ts'
import { Subscriber, type SubscriberOptions } from '../durability/subscriber.ts'
import type { ChaosChecker } from './checker.ts'
import { CleanSubscriber, ReturningClient, RoamingSubscriber, type StaleDelivery, type WillClient } from './clients.ts'
import type { Cluster } from './cluster.ts'
import type { Round } from './plan.ts'
import { StormDevice } from './storm.ts'
import type { User } from './users.ts'

const TOPICS = ['t/a', 't/b', 't/c', 't/d']
const FILTERS = ['t/#', 't/a', 't/+', 't/b', '+/c']
/** Maximum publishes in flight per client. */
const WINDOW = 16
/** A client abandons a connection that is silent for this long. */
const PATIENCE_MS = 3_000
const REDIAL_MS_MAX = 400
const PACE_MS = 20
/** Interval between random client actions. */
const DISTURB_MS = 150
/**
 * A client is stuck if it has no response this long after all faults were repaired. This covers a node lease and an
 * election.
 */
const ANSWER_MS_MAX = 60_000
/** Without faults, this many deliveries count as progress. */
const PROGRESS = 20
/** Replaced connections must be closed within this time after all faults were repaired. */
const STRAYS_MS_MAX = 20_000

export interface CrowdOptions {
  cluster: Cluster
  createChecker: (history: ClientEnvironment['history']) => ChaosChecker
  seed: number
  /** Total publishes per second. */
  rate: number
  /** Missing messages count as lost after this long without progress, in ms. */
  silenceMs: number
  log: (line: string) => void
}

/**
 * All clients of a run: publishers; persistent sessions that stay connected, reconnect often, or return only after the
 * faults; members of a shared group; clean subscribers; clients with a will; and one that subscribes to the wills. Each
 * connection goes to a random node.
 */
export class ChaosWorkload {
  readonly checker: ChaosChecker
  readonly history = newHistory()
  readonly #cluster: Cluster
  readonly #random: Random
  readonly #rate: number
  readonly #silenceMs: number
  readonly #log: (line: string) => void
  readonly #staleDeliveries: StaleDelivery[] = []
  readonly #publishers: Publisher[]
  readonly #stayers: Subscriber[]
  readonly #flappers: Subscriber[]
  readonly #sleepers: Subscriber[]
  readonly #members: Subscriber[]
  readonly #passers: CleanSubscriber[]
  readonly #mortals: WillClient[]
  readonly #watcher: Subscriber
  /** The same devices return in each storm. */
  readonly #stormDevices: StormDevice[] = []
  #timers: NodeJS.Timeout[] = []
  /** Number of publishes in finished rounds. */
  #old = 0

  constructor({ cluster, createChecker, seed, rate, silenceMs, log }: CrowdOptions) {
    this.#cluster = cluster
    this.#random = seededRandom(seed ^ 0x5eed)
    this.#rate = rate
    this.#silenceMs = silenceMs
    this.#log = log
    this.checker = createChecker(this.history)
    const many = <T>(count: number, name: string, make: (options: PeerOptions, i: number) => T) =>
      Array.from({ length: count }, (_, i) => make(this.optionsOf(`${name}${i + 1}`, i), i))
    const subscriber = (options: PeerOptions, i: number): SubscriberOptions => ({
      ...options,
      filter: FILTERS[i % FILTERS.length]!,
      qos: i % 4 === 3 ? 1 : 2,
      ackMsMax: 3,
      refusable: true,
      receiveMaximum: i % 3 === 2 ? 20 : 65_535,
    })
    const listener = (options: PeerOptions, i: number) =>
      new RoamingSubscriber({ ...subscriber(options, i), staleDeliveries: this.#staleDeliveries })
    this.#publishers = many(9, 'publisher', (options, i) => {
      // Acknowledgements are sent in order, so a publisher that uses only QoS 1 gets them soonest.
      return new Publisher({ ...options, topics: TOPICS, window: WINDOW, ...(i % 3 === 0 ? { qos: 1 } : {}) })
    })
    this.#stayers = many(6, 'stayer', listener)
    this.#flappers = many(6, 'flapper', listener)
    this.#sleepers = many(4, 'sleeper', listener)
    this.#members = many(3, 'member', (options, i) => {
      return new Subscriber({ ...subscriber(options, i), qos: 2, filter: '$share/g/t/#' })
    })
    this.#passers = many(
      8,
      'passer',
      (options, i) => new CleanSubscriber({ ...subscriber(options, i), transient: true }),
    )
    this.#mortals = many(6, 'mortal', (options) => new ReturningClient(options))
    this.#watcher = new Subscriber({
      ...this.optionsOf('watcher', 0),
      filter: 'w/#',
      qos: 2,
      ackMsMax: 1,
      refusable: true,
    })
  }

  get #subscribers(): Subscriber[] {
    return [this.#watcher, ...this.#stayers, ...this.#flappers, ...this.#sleepers, ...this.#members]
  }

  get clients(): Peer[] {
    return [...this.#publishers, ...this.#subscribers, ...this.#passers, ...this.#mortals, ...this.#stormDevices]
  }

  /** The number of times that a device of a storm was served. */
  get stormArrivals(): number {
    return this.#stormDevices.reduce((sum, { served }) => sum + served, 0)
  }

  get acknowledged(): number {
    return this.#publishers.reduce((sum, { acknowledged }) => sum + acknowledged, 0)
  }

  /** Connects and subscribes all persistent sessions. */
  async start(): Promise<void> {
    for (const subscriber of this.#subscribers) subscriber.join()
    if (!(await untilReal(() => this.#subscribers.every(({ subscribed }) => subscribed), ANSWER_MS_MAX))) {
      throw new Error(
        `Not all clients of the run could subscribe: ${names(this.#subscribers.filter((s) => !s.subscribed))}`,
      )
    }
    const members = this.#members.map(({ clientId }) => clientId)
    this.history.sessions.push({ name: 'group', filter: 't/#', sinceMs: performance.now(), members })
  }

  /** Starts publishing and reconnecting, until {@link calm} is called. */
  begin(): void {
    this.#old = this.history.publishes.length
    for (const peer of [...this.#publishers, ...this.#passers, ...this.#mortals]) peer.join()
    for (const sleeper of this.#sleepers) sleeper.leave(this.#flip())
    let due = 0
    const pace = () => {
      due += (this.#rate * PACE_MS) / 1_000
      for (; due >= 1; due--) {
        const publisher = this.#one(this.#publishers)
        // Do not queue more for a publisher that is still waiting for acknowledgements.
        if (publisher.budget < WINDOW) publisher.produce(1)
      }
    }
    this.#timers = [setInterval(pace, PACE_MS), setInterval(() => this.#disturb(), DISTURB_MS)]
  }

  /** Schedules the arrivals of the round's storm. {@link drain} waits until all its devices have been served. */
  scheduleStorms(round: Round): void {
    for (const { atMs, forMs, deed } of round) {
      if (deed.kind !== 'storm') continue
      for (let i = 0; i < deed.devices; i++) {
        // The checker knows the clients that have a will by the prefix of their names.
        this.#stormDevices[i] ??= new StormDevice(this.optionsOf(`mortal-device${i + 1}`, i, 'device'), i % 4 < 2)
        this.#stormDevices[i]!.arriveAfter(atMs + (i * forMs) / deed.devices)
      }
    }
  }

  /** Stops starting new client actions. */
  calm(): void {
    for (const timer of this.#timers) clearInterval(timer)
    this.#timers = []
    for (const publisher of this.#publishers) publisher.budget = 0
  }

  /**
   * After the faults are repaired, reconnects all clients, waits for their messages, and reports those that are
   * missing.
   */
  async drain(): Promise<void> {
    const everybody = [...this.#subscribers, ...this.#passers, ...this.#mortals]
    for (const peer of everybody) peer.join()
    await this.#must(this.#stormDevices, ({ gone }) => gone, 'it has not been served')
    await this.#must(this.#publishers, ({ idle }) => idle, 'its publishes are not acknowledged')
    await this.#must(everybody, ({ online }) => online, 'it cannot connect')
    await this.#must(this.#passers, ({ subscribed }) => subscribed, 'it has no SUBACK')
    for (const passer of this.#passers) passer.expect()
    this.#log('all clients are connected and all publishes are acknowledged')
    // Publish a final message to every queue. A client that receives it has received everything before it that was not
    // lost.
    for (const publisher of this.#publishers) publisher.produceLast()
    await this.#must(this.#publishers, ({ idle }) => idle, 'its last publishes are not acknowledged')
    this.#log('the last publishes are acknowledged')
    const waitedFromMs = performance.now()
    await this.#delivered()
    this.#log('finished waiting for deliveries')
    await this.#alone()
    this.#log('older connections are closed')
    for (const mortal of this.#mortals) {
      mortal.part()
      this.checker.cancel(mortal.cancelled)
      for (const withdrawal of mortal.withdrawals.splice(0)) this.checker.withdrawn(withdrawal)
    }
    // A connection that broke during the waits above has a will that they did not cover.
    const lateWills = this.history.publishes.filter(
      ({ topic, outcome, sentMs }) => topic.startsWith('w/') && outcome === 'ok' && sentMs >= waitedFromMs,
    )
    await untilReal(() => lateWills.every(({ id }) => this.#watcher.got.has(id)), this.#silenceMs)
  }

  /** Checks the round and reports each violation. */
  verify(): void {
    // Only the sessions of clean subscribers end with the round.
    const isGone = (session: string) => this.#passers.some(({ clientId }) => session.startsWith(`${clientId}/`))
    this.checker.round(this.#staleDeliveries, isGone)
    for (const subscriber of [...this.#subscribers, ...this.#passers]) subscriber.got.clear()
    for (const passer of this.#passers) passer.part()
  }

  end(): void {
    this.calm()
    for (const peer of this.clients) {
      peer.leave(false)
      peer.closeAbandoned()
    }
  }

  /** Waits for the remaining deliveries, as long as they make progress. */
  async #delivered(): Promise<void> {
    const { publishes, sessions, deliveries } = this.history
    const recent = publishes.slice(this.#old)
    const takers: readonly Subscriber[] = [...this.#subscribers, ...this.#passers]
    const dues = sessions.map((session) => {
      const getters = takers.filter((taker) => isGetter(taker, session))
      // In a group, one member may receive the final message while another still has earlier ones pending.
      return { getters, due: owed(session, recent) }
    })
    const hasAll = ({ getters, due }: (typeof dues)[number]) => {
      while (due.length > 0 && (getters.length === 0 || getters.some(({ got }) => got.has(due.at(-1)!.id)))) due.pop()
      return due.length === 0
    }
    for (let seen = -1; seen < deliveries.length && !dues.every(hasAll);) {
      seen = deliveries.length
      await untilReal(() => dues.every(hasAll) || deliveries.length >= seen + PROGRESS, this.#silenceMs)
    }
    for (const { getters, due } of dues) {
      const who = getters.map(({ clientId }) => clientId).join(', ')
      if (due.length > 0) this.#log(`${due.length} messages are missing, the last is ${due.at(-1)!.id}: ${who}`)
    }
  }

  /** Checks that the older of two connections with the same client id gets closed. */
  async #alone(): Promise<void> {
    await untilReal(() => this.clients.every(({ strays }) => strays === 0), STRAYS_MS_MAX)
    for (const peer of this.clients) {
      if (peer.strays === 0) continue
      this.checker.report(
        'owners',
        peer.clientId,
        `${peer.strays} older connections are still open ${STRAYS_MS_MAX} ms after the last fault`,
      )
      peer.closeAbandoned()
    }
  }

  async #must<T extends Peer>(peers: readonly T[], condition: (peer: T) => boolean, what: string): Promise<void> {
    if (await untilReal(() => peers.every(condition), ANSWER_MS_MAX)) return
    for (const peer of peers) {
      if (condition(peer)) continue
      this.checker.report(
        'stuck',
        peer.clientId,
        `${what} ${ANSWER_MS_MAX} ms after the last fault, at ${performance.now().toFixed(0)} ms${waitsFor(peer)}`,
      )
    }
    await delay(0)
  }

  #disturb(): void {
    const what = this.#random.below(10)
    if (what < 2) return this.#one([...this.#publishers, ...this.#stayers, ...this.#members, ...this.#passers]).drop()
    if (what < 4) return this.#one([...this.#stayers, ...this.#flappers, ...this.#passers, ...this.#publishers]).stray()
    if (what < 6) {
      const mortal = this.#one(this.#mortals)
      if (!mortal.online) return mortal.join()
      if (mortal.withdrawing) return
      const end = this.#random.below(6)
      if (end === 0) mortal.quit()
      else if (end >= 4) mortal.withdraw()
      else if (end === 1) mortal.stray()
      else mortal.drop()
      return
    }
    const comer = this.#one<Peer>([...this.#flappers, ...this.#passers, this.#members[0]!])
    if (this.#flip()) comer.join()
    else comer.leave(this.#flip())
  }

  optionsOf(clientId: string, i: number, user: User = 'app'): PeerOptions {
    return {
      clientId,
      version: i % 2 === 0 ? 5 : 4,
      surroundings: this.#surroundings(user),
      patienceMs: PATIENCE_MS,
      redialMsMax: REDIAL_MS_MAX,
    }
  }

  /** Lets each client choose the nodes that it connects to. */
  #surroundings(user: User): ClientEnvironment {
    return {
      dial: (handlers) => this.#cluster.dial(this.#random.below(this.#cluster.size), user)(handlers),
      history: this.history,
      random: this.#random,
      now: () => performance.now(),
      later: (ms, callback) => void setTimeout(callback, ms),
    }
  }

  #one<T>(of: readonly T[]): T {
    return of[this.#random.below(of.length)]!
  }

  #flip(): boolean {
    return this.#random.below(2) === 0
  }
}

function isGetter(taker: Subscriber, { name, members }: Session): boolean {
  return members === undefined
    ? name === taker.clientId || name.startsWith(`${taker.clientId}/`)
    : members.includes(taker.clientId)
}

function names(peers: readonly Peer[]): string {
  return peers.map(({ clientId }) => clientId).join(', ')
}

function waitsFor(peer: Peer): string {
  return peer instanceof Publisher ? `: ${peer.waitsFor}` : ''
}
