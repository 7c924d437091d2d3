/**
 * Draws programs and cluster shapes from seeds. Each program uses only a few features, so that their steps meet each
 * other often (swarm testing).
 */
import { THRESHOLD_DEFAULTS } from '../../../src/domain/thresholds.ts'
import { Dice } from './dice.ts'
import { LOADS, withLoads } from './loads.ts'
import type { QoS, Settings } from './model/session.ts'
import type { Program, Step } from './program.ts'
import type { Shape } from './targets/target.ts'
import { drawThresholds } from './thresholds.ts'

/** The share of programs that use each feature. Those of `FLOCKMQ` need more than plain MQTT. */
const PLAIN = {
  pipelining: 0.8,
  unsubscribes: 0.5,
  retained: 0.5,
  options: 0.3,
  reconnects: 0.5,
  wills: 0.3,
  expiry: 0.2,
  bursts: 0.6,
  slowConsumers: 0.35,
  groups: 0.2,
  crowd: 0.2,
  sleeps: 0.4,
}
const FLOCKMQ = {
  batches: 0.25,
  delayed: 0.12,
  moves: 0.12,
  durability: 0.12,
  queueLimit: 0.2,
  storageQuota: 0.1,
  rateQuota: 0.12,
  maintenance: 0.15,
}

export type Feature = keyof typeof PLAIN | keyof typeof FLOCKMQ | keyof typeof LOADS
export const FEATURES = Object.keys({ ...PLAIN, ...FLOCKMQ, ...LOADS }) as Feature[]

export interface Scope {
  /** Leaves out everything that is not plain MQTT. */
  isPlain?: boolean
  /** The features that every program uses. */
  features?: readonly Feature[]
  /** The share of the other programs that have each load. It is 0 by default, because a load is expensive. */
  loadShare?: number
}

/** The first feature mostly brings the second, which gives it work: a limit needs load, and a stop unfinished deliveries. */
const COMPANIONS: [Feature, Feature][] = [
  ['maintenance', 'durability'],
  ['maintenance', 'crowd'],
  ['queueLimit', 'crowd'],
  ['queueLimit', 'bursts'],
  ['rateQuota', 'bursts'],
  ['slowConsumers', 'bursts'],
  ['crowd', 'bursts'],
]

const TOPICS = ['t/a', 't/b', 't/c/d', 't/c/e', 't/f', 't/g']
const WILDCARDS = ['t/#', 't/#', 't/+', 't/c/+']
const OLD_TOPIC = 't/old'
const CLIENTS = ['a', 'b', 'c', 'd', 'e']

/** The fixed seeds of the tests are below 100. They were chosen for their timing, which smaller packs would change. */
const drawsSpan = (seed: number): boolean => seed >= 100 || seed === 7

export function drawShape(seed: number): Shape {
  const dice = new Dice(seed)
  const { spanEntries } = THRESHOLD_DEFAULTS
  return {
    nodes: dice.pick(1, 3),
    workers: dice.pick(0, 0, 0, 2),
    diskMs: dice.pick(1, 5, 40, 40),
    thresholds: { ...drawThresholds(dice.float), ...(!drawsSpan(seed) && { spanEntries }) },
    clientMs: dice.pick(0.3, 5),
  }
}

export function drawProgram(seed: number, index: number, scope: Scope = {}): Program {
  const { features = [], loadShare = 0 } = scope
  const dice = new Dice(seed, index, 1)
  const loads = Object.entries(LOADS).flatMap(([name, load]) =>
    dice.chance(loadShare) || features.includes(name as Feature) ? load : [],
  )
  return withLoads(new Generator(new Dice(seed, index), scope).program(), loads, dice)
}

class Generator {
  readonly #dice: Dice
  readonly #has: Partial<Record<Feature, boolean>>
  /** Plain MQTT 3.1.1 has no shared subscriptions. */
  readonly #hasOnlyVersion5: boolean
  readonly #clients: string[]
  readonly #topics: string[]
  readonly #filters: string[]
  readonly #levels: QoS[]
  readonly #subscribed = new Map<string, string[]>()
  readonly #connects = new Map<string, Step>()

  constructor(dice: Dice, { isPlain = false, features = [] }: Scope) {
    const shares = Object.entries(isPlain ? PLAIN : { ...PLAIN, ...FLOCKMQ })
    this.#dice = dice
    const factor = dice.pick(0.6, 1, 1, 2.6)
    this.#has = Object.fromEntries(
      shares.map(([feature, share]) => [feature, dice.chance(factor * share) || features.includes(feature as Feature)]),
    )
    for (const [feature, companion] of COMPANIONS)
      if (this.#has[feature] && dice.chance(0.7)) this.#has[companion] = true
    this.#hasOnlyVersion5 = isPlain && !!this.#has.groups
    this.#clients = CLIENTS.slice(0, dice.between(2, 5))
    this.#topics = TOPICS.slice(0, dice.pick(1, 2, 2, 3, 6))
    this.#filters = [...this.#topics.slice(0, 3), dice.pick(...WILDCARDS), dice.pick(...WILDCARDS)]
    const group = dice.pick('$share/g/', isPlain ? '$share/h/' : '$oshare/g/') + dice.pick('t/a', 't/#')
    if (this.#has.groups) this.#filters.push(...this.#filters.map(() => group))
    if (this.#has.moves) this.#topics.push(OLD_TOPIC)
    this.#levels = dice.pick<QoS[]>([0], [1], [1], [2], [0, 1], [0, 1, 2], [0, 1, 2])
    if (this.#has.slowConsumers && dice.chance(0.5)) this.#levels = [0, 1, 1]
  }

  program(): Program {
    const { between, pick, chance } = this.#dice
    const steps: Step[] = []
    const crowd = {
      topic: pick('t/a', 't/#', this.#filters.find((filter) => /[+#]/.test(filter))!),
      qos: pick<QoS>(1, 1, 1, 0),
      count: pick(3, 8, 12, 20),
    }
    if (this.#has.crowd) steps.push({ who: 'away', does: 'crowd', ...crowd })
    const wait = pick('all', 'self')
    for (const who of this.#clients) {
      steps.push({ ...this.#connect(who), wait })
      if (chance(0.6)) steps.push(this.#subscribe(who, this.#has.crowd && chance(0.6) ? [crowd.topic] : undefined))
    }
    const length = steps.length + between(6, 36)
    for (let who = 'a'; steps.length < length;) {
      if (chance(0.55)) who = pick(...this.#clients)
      for (const step of [this.#step(who)].flat())
        steps.push({
          wait: this.#has.pipelining ? pick('all', 'self', 'self', 'no', 'no') : pick('all', 'self'),
          ...step,
        })
    }
    if (this.#has.maintenance) this.#addMaintenance(steps)
    return { settings: this.#settings(), steps }
  }

  /** Maintenance mostly begins right after a publish, on the publisher's node, when the broker has work in flight. */
  #addMaintenance(steps: Step[]): void {
    const { pick, between } = this.#dice
    const busy = steps.flatMap(({ does, count = 1 }, i) =>
      does === 'publish' ? Array.from({ length: count }, () => i) : [],
    )
    const after = pick(between(0, steps.length - 1), ...busy)
    const own = steps.findLast(({ who, does }, i) => i <= after && does === 'connect' && who === steps[after]!.who)
    const does = pick('drain', 'restart', 'restart', 'rebalance')
    steps.splice(after + 1, 0, {
      who: 'operator',
      does,
      at: pick(own?.at ?? 0, own?.at ?? 0, between(0, 5)),
      wait: pick('all', 'self', 'self'),
    })
  }

  #settings(): Settings {
    const { pick } = this.#dice
    const has = this.#has
    const policy = pick('oldest', 'newest', 'refuse', 'refuse') as Settings['queueDropPolicy'] & string
    const storage = pick<Settings>(
      { retainTopicsMax: pick(1, 2, 100) },
      { persistentSessionBytesMax: pick(2_000, 20_000) },
    )
    const rate = pick<Settings>(
      { inboundMessagesPerSecondMax: 40 },
      { persistentFanoutBytesPerSecondMax: pick(2_000, 8_000) },
    )
    return {
      ...(has.durability && { durability: pick('none', 'none', 'quorum-mem') }),
      ...(has.queueLimit && { queueMessagesMax: pick(2, 4, 10), queueDropPolicy: policy }),
      ...(has.storageQuota && storage),
      ...(has.rateQuota && rate),
      ...(has.moves && { moves: { [OLD_TOPIC]: 't/a' } }),
    }
  }

  #step(who: string): Step | Step[] {
    const { pick, between } = this.#dice
    const has = this.#has
    const choices: [weight: number, isOn: boolean | undefined, () => Step | Step[]][] = [
      [8, true, () => ({ who, does: 'publish', ...this.#messages() })],
      [4, true, () => this.#subscribe(who)],
      [1, true, () => ({ who, does: 'ping' })],
      [2, has.unsubscribes, () => this.#unsubscribe(who)],
      // The client changes its filter without a gap.
      [2, has.unsubscribes, () => [this.#unsubscribe(who), this.#subscribe(who)].reverse()],
      [2, has.reconnects || has.wills, () => this.#connect(who)],
      [
        2,
        has.reconnects || has.wills || has.queueLimit,
        () => ({ who, does: 'leave', how: pick('disconnect', 'disconnect', 'close', 'reset') }),
      ],
      [2, has.slowConsumers, () => ({ who, does: pick('stop-acks', 'stop-acks', 'stop-reads', 'resume') })],
      [3, has.batches, () => ({ who: 'http', does: 'batch', at: between(0, 2), ...this.#messages(), ms: 0 })],
      [2, has.sleeps, () => ({ who, does: 'sleep', ms: pick(1, 3, 10, 30, 200) })],
      [
        1,
        has.expiry || has.delayed || has.queueLimit || has.storageQuota,
        () => ({ who, does: 'sleep', ms: pick(1_200, 2_500), wait: 'all' }),
      ],
    ]
    return pick(...choices.flatMap(([weight, isOn, step]) => Array.from({ length: isOn ? weight : 0 }, () => step)))()
  }

  /** A client mostly returns as it was, but often on another node. */
  #connect(who: string): Step {
    const { pick, chance, between } = this.#dice
    const has = this.#has
    const fresh: Step = {
      who,
      does: 'connect',
      version: this.#hasOnlyVersion5 ? 5 : pick(4, 5, 5),
      session: pick(0, 0, 600, 600, has.expiry ? 1 : 600),
      receiveMaximum: pick(0, 0, 0, has.slowConsumers ? 1 : 0, has.slowConsumers ? 3 : 20),
    }
    const base = chance(0.8) ? (this.#connects.get(who) ?? fresh) : fresh
    this.#connects.set(who, base)
    const { topic, qos, retain, expiry } = this.#messages()
    const will = { will: topic.split(',')[0]!, qos, retain, expiry, delay: pick(0, 0, 0, 1) }
    return { ...base, at: between(0, 5), cleanStart: chance(0.1), ...(has.wills && chance(0.6) && will) }
  }

  #subscribe(who: string, choices = this.#filters): Step {
    const { pick, chance, between } = this.#dice
    const filters = [...new Set(Array.from({ length: pick(1, 1, 1, 2, 3) }, () => pick(...choices)))]
    this.#subscribed.set(who, [...(this.#subscribed.get(who) ?? []), ...filters])
    const options = {
      noLocal: chance(0.3),
      retainAsPublished: chance(0.3),
      retainHandling: pick<0 | 1 | 2>(0, 0, 1, 2),
      id: between(0, 3),
    }
    return {
      who,
      does: 'subscribe',
      topic: filters.join(),
      qos: pick(...this.#levels, 1),
      ...(this.#has.options && options),
    }
  }

  #unsubscribe(who: string): Step {
    return { who, does: 'unsubscribe', topic: this.#dice.pick(...(this.#subscribed.get(who) ?? this.#filters)) }
  }

  #messages() {
    const { pick, chance } = this.#dice
    const has = this.#has
    const count = has.bursts ? pick(1, 1, 1, 2, 4, 10, 20) : 1
    const retain = !!has.retained && chance(0.5)
    return {
      topic: Array.from({ length: count > 1 ? pick(1, 1, 2, 4) : 1 }, () => pick(...this.#topics)).join(),
      qos: pick(...this.#levels),
      retain,
      empty: retain && chance(0.1),
      expiry: has.expiry ? pick(0, 1, 2, 60) : 0,
      delay: has.delayed && chance(0.4) ? 1 : 0,
      count,
      bytes: has.rateQuota ? 100 : pick(0, 0, 0, 100, 600),
      ms: count > 1 ? pick(0, 0, 0, 2) : 0,
    }
  }
}
