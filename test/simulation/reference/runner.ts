/** Runs one program against a target, and checks what its clients saw. */
import { Client, type Options, pendingExchange, type Stage } from './client.ts'
import { check, type Verdict } from './model/check.ts'
import type { Difference, History, Publish, Timing } from './model/history.ts'
import { Run } from './model/run.ts'
import { destinationOf, type Message } from './model/session.ts'
import { settlesByMs } from './model/waiting.ts'
import { DEFAULTS, type Fields, type Program, type Step } from './program.ts'
import type { Target } from './targets/target.ts'

export interface Conditions {
  nodes: number
  timing: Timing | null
  isAnyBroker: boolean
  /** How long to wait at the end for what is still missing. */
  waitMsMax: number
  /** Whether a difference would not fail the run, so that it is not worth that whole wait on a real clock. */
  isExpected?(kind: string, history: History): boolean
}

export interface Outcome extends Verdict {
  history: History
  /** Names each payload by its step and its number in that step. Unlike the payload, that is the same in every run. */
  labels: Map<string, string>
}

type Numbered = Step & Fields & { number: number }

/** A program goes on after this time without a response. That changes what is concurrent, but not what is right. */
const STEP_MS_MAX = 3_000
/** The program is checked when no packet has arrived for this time. */
const QUIET_MS = 150
const EXPECTED_WAIT_MS = 1_000
const RECONNECT_MS = 100
const RECONNECTS_MAX = 300
const CROWD_SECONDS = 3_600
/** Arrivals of a crowd that are in progress together. */
const CROWD_WAVE = 100
const AUDITOR = 'audit'
const CLEAN: Options = { at: 0, version: 5, cleanStart: true, sessionSeconds: 0, receiveMaximum: Infinity, will: null }

/** After a split or merge, the balancer moves leaders for about this long. A new leader can delay a SUBACK by a match lease. */
const BALANCER_MS = 1_000
/** How much of that time was left when a target's previous program ended. */
const rebalancingMs = new WeakMap<Target, number>()

export async function runProgram(target: Target, program: Program, conditions: Conditions): Promise<Outcome> {
  const { moves = {}, ...settings } = program.settings
  return await target.run(async () => {
    const tenant = await target.createTenant({ settings, moves })
    const outcome = await new Runner(target, tenant, program, conditions, rebalancingMs.get(target) ?? 0).run()
    const { maintenance, endMs } = outcome.history
    const ends = maintenance.filter(({ node, fromMs }) => node === null && fromMs > 0).map(({ untilMs }) => untilMs)
    rebalancingMs.set(target, Math.max(0, Math.max(...ends) + BALANCER_MS - endMs))
    return outcome
  })
}

class Runner {
  readonly #stage: Stage
  readonly #program: Program
  readonly #conditions: Conditions
  readonly #clients = new Map<string, Client>()
  /** The options of each client's last CONNECT, with which it reconnects. */
  readonly #options = new Map<string, Options>()
  readonly #pending: Promise<unknown>[] = []
  /** The topics whose retained message has been deleted. A deletion has no payload, so only its topic can name it. */
  readonly #deleted = new Set<string>()
  readonly #labels = new Map<string, string>()
  #messages = 0
  #crowd = 0
  #lastPacketMs = 0

  constructor(target: Target, tenant: Stage['tenant'], program: Program, conditions: Conditions, leftMs: number) {
    const { nodes, timing, isAnyBroker } = conditions
    const startMs = target.nowMs()
    let lastMs = 0
    const tick = () => (lastMs = Math.max(target.nowMs() - startMs, lastMs + 1e-5))
    const maintenance = leftMs > 0 ? [{ node: null, fromMs: 0, untilMs: leftMs + BALANCER_MS }] : []
    const lists = { connections: [], batches: [], maintenance }
    const history = { settings: program.settings, timing, isAnyBroker, ...lists, settledMs: Infinity, endMs: Infinity }
    this.#stage = { target, tenant, history, nodes, tick, onPacket: () => void (this.#lastPacketMs = tick()) }
    this.#program = program
    this.#conditions = conditions
  }

  async run(): Promise<Outcome> {
    const chains = new Map<string, Promise<void>>()
    for (const [i, step] of this.#program.steps.entries()) {
      const numbered = { ...DEFAULTS, ...step, number: i + 1 }
      const chain = (chains.get(step.who) ?? Promise.resolve()).then(() => this.#take(numbered))
      chains.set(step.who, chain)
      if ((step.wait ?? DEFAULTS.wait) === 'all') await chain
    }
    await Promise.all([...chains.values(), ...this.#pending])
    const verdict = await this.#finish()
    const history = structuredClone(this.#stage.history)
    await this.#cleanUp()
    return { history, labels: this.#labels, ...verdict }
  }

  async #take(step: Numbered): Promise<void> {
    const { target } = this.#stage
    switch (step.does) {
      case 'sleep':
        return await target.sleep(step.ms)
      case 'drain':
      case 'restart':
      case 'rebalance':
        return await this.#maintain(step.does, step.at)
      case 'crowd':
        return await this.#gatherCrowd(step)
      case 'batch': {
        const batch = this.#batch(step)
        this.#pending.push(batch)
        return await this.#await(step, batch)
      }
      default:
        return await this.#act(this.#client(step.who), step)
    }
  }

  async #act(client: Client, step: Numbered): Promise<void> {
    if (step.does === 'connect') return await this.#connect(client, this.#optionsOf(step))
    if (step.does === 'leave') return await client.leave(step.how)
    if (step.does === 'resume') return client.resume()
    if (client.connection === null) await this.#reconnect(client)
    const topics = step.topic.split(',')
    const has5 = client.connection?.version === 5
    const responses: Promise<void>[] = []
    if (step.does === 'ping') responses.push(client.ping())
    else if (step.does === 'unsubscribe') responses.push(client.unsubscribe(topics))
    else if (step.does === 'subscribe') {
      const { noLocal, retainAsPublished, retainHandling, id } = has5 ? step : DEFAULTS
      const options = { qos: step.qos, retainAsPublished, retainHandling, id }
      responses.push(
        client.subscribe(topics.map((filter) => ({ filter, noLocal: noLocal && filter[0] !== '$', ...options }))),
      )
    } else if (step.does !== 'publish') client.stall(step.does === 'stop-acks' ? 'acks' : 'reads')
    for (let i = 0; step.does === 'publish' && i < step.count; i++) {
      if (i > 0 && step.ms > 0) await this.#stage.target.sleep(step.ms)
      if (step.qos > 0 && !client.hasCapacity) await this.#within(client.capacity())
      if (step.qos > 0 && !client.hasCapacity) break
      responses.push(client.publish(this.#message({ ...step, expiry: has5 ? step.expiry : 0 }, step.who, i)))
    }
    if (client.isReading) await this.#await(step, Promise.all(responses))
  }

  async #await({ wait }: Fields, response: Promise<unknown>): Promise<void> {
    if (wait !== 'no') await this.#within(response)
  }

  #within(work: Promise<unknown>): Promise<unknown> {
    return Promise.race([work, this.#stage.target.sleep(STEP_MS_MAX)])
  }

  #message(step: Numbered, publisher: string, i: number): Message {
    const { topic: topics, qos, retain, empty, expiry, delay, bytes, number } = step
    const all = topics.split(',')
    const sentTopic = all[i % all.length]!.replace('*', String(i + 1))
    const { topic } = destinationOf(sentTopic, this.#program.settings)
    const isDeletion = empty && retain && !this.#deleted.has(topic)
    if (isDeletion) this.#deleted.add(topic)
    const payload = isDeletion ? '' : `m${++this.#messages}`.padEnd(bytes, '.')
    if (!isDeletion) this.#labels.set(payload, `message ${i + 1} of step ${number}`)
    return {
      topic: delay > 0 ? `$delayed/${delay}/${sentTopic}` : sentTopic,
      payload,
      qos,
      retain,
      expirySeconds: expiry || Infinity,
      publisher,
    }
  }

  #client(id: string): Client {
    if (!this.#clients.has(id)) this.#clients.set(id, new Client(this.#stage, id))
    return this.#clients.get(id)!
  }

  #optionsOf(step: Numbered): Options {
    const { at, version, session, receiveMaximum, will, who } = step
    const { expiry, delay } = version === 5 ? step : DEFAULTS
    const message = will === '' ? null : this.#message({ ...step, topic: will, empty: false, delay: 0, expiry }, who, 0)
    // MQTT 3.1.1 has one flag for both, and leaves the expiry to the broker.
    const cleanStart = version === 5 ? step.cleanStart : session === 0
    const sessionSeconds = version === 5 || session === 0 ? session : CROWD_SECONDS
    const window = (version === 5 && receiveMaximum) || Infinity
    return {
      at,
      version,
      cleanStart,
      sessionSeconds,
      receiveMaximum: window,
      will: message && { ...message, delaySeconds: delay },
    }
  }

  /** Tries one node after another, as a client behind a load balancer does. Each attempt has a will of its own. */
  async #connect(client: Client, options: Options): Promise<void> {
    const { target, history } = this.#stage
    this.#options.set(client.id, options)
    for (let attempt = 0; attempt < RECONNECTS_MAX; attempt++) {
      const will = options.will && (attempt === 0 ? options.will : { ...options.will, payload: `m${++this.#messages}` })
      if (await client.connect({ ...options, at: options.at + attempt, will })) return
      // Without maintenance, only a quota refuses a client, and that can last.
      const { sentMs } = history.connections.findLast((each) => each.client === client.id)!
      if (attempt > 0 && history.maintenance.every(({ untilMs }) => untilMs < sentMs)) return
      await target.sleep(RECONNECT_MS)
    }
  }

  #reconnect(client: Client): Promise<void> {
    const last = this.#options.get(client.id) ?? CLEAN
    return this.#connect(client, { ...last, cleanStart: last.sessionSeconds === 0, will: null })
  }

  async #maintain(how: 'drain' | 'restart' | 'rebalance', at: number): Promise<void> {
    const { target, history, nodes, tick } = this.#stage
    const interval = { node: how === 'rebalance' ? null : at % nodes, fromMs: tick(), untilMs: Infinity }
    history.maintenance.push(interval)
    await target[how](at)
    interval.untilMs = tick()
  }

  /** Creates persistent sessions that subscribe and go offline. They return at the end, and are judged like any other. */
  async #gatherCrowd(step: Numbered): Promise<void> {
    const members = Array.from({ length: step.count }, () => this.#client(`${step.who}${++this.#crowd}`))
    await inWaves(members, async (client, at) => {
      await this.#connect(client, { ...CLEAN, at, sessionSeconds: CROWD_SECONDS })
      await this.#act(client, { ...step, does: 'subscribe', wait: 'all' })
      await client.leave('disconnect')
    })
  }

  async #batch(step: Numbered): Promise<void> {
    const { tenant, history, nodes, tick } = this.#stage
    const requests = Array.from({ length: step.count }, (_, i): Publish => {
      return { type: 'publish', message: this.#message(step, '', i), repeats: null, ...pendingExchange(tick()) }
    })
    history.batches.push({ node: step.at % nodes, requests })
    const messages = requests.map(({ message: { topic, payload, qos, retain } }) => {
      return { topic, payload, qos, retain, ...(step.expiry > 0 && { expirySeconds: step.expiry }) }
    })
    for (const [i, result] of (await tenant.publishBatch(step.at, messages)).entries())
      Object.assign(requests[i]!, { respondedMs: tick(), result: result === 'unknown' ? 'failed' : result })
  }

  /** Lets every client take what waits for it, and checks the history until no difference can go away by waiting. */
  async #finish(): Promise<Verdict> {
    const { target, history, tick } = this.#stage
    const clients = [...this.#clients.values()]
    const isStalled = history.connections.some(({ stalls }) => stalls.some(({ untilMs }) => untilMs === Infinity))
    // What does not have to wait for a stalled client should arrive now.
    if (isStalled && history.timing !== null) await target.sleep(3 * history.timing.patienceMs)
    for (const client of clients) client.resume()
    const delayMs = Math.max(0, ...this.#program.steps.map(({ delay = 0 }) => delay * 1_000))
    await target.sleep(delayMs)
    const { waitMsMax, isExpected, timing } = this.#conditions
    const latestMs = tick() + waitMsMax
    let untilMs = Math.min(latestMs, settlesByMs(new Run(history), tick()))
    let delivered = Number.POSITIVE_INFINITY
    const expectedMs = tick() + EXPECTED_WAIT_MS
    const mayPass = ({ kind, isPending, client }: Difference) =>
      (isPending || client === AUDITOR) && (timing !== null || tick() < expectedMs || !isExpected?.(kind, history))
    for (let pauseMs = QUIET_MS; ; pauseMs = Math.min(2 * pauseMs, Math.max(QUIET_MS, untilMs - tick()))) {
      await this.#quiet(pauseMs)
      const absent = clients.filter(
        ({ id, connection }) => connection === null && this.#options.get(id)?.sessionSeconds,
      )
      await inWaves(absent, (client) => this.#reconnect(client))
      // A returning client may wait for its will, and may retransmit a delayed message.
      if (timing !== null && absent.length > 0)
        untilMs = Math.min(latestMs, settlesByMs(new Run(history), tick() + delayMs))
      await this.#quiet(absent.length > 0 ? QUIET_MS : 0)
      history.settledMs = tick()
      await this.#audit()
      history.endMs = tick()
      const verdict = check(history)
      // On a real clock, a rate quota can take longer than that. The limit then counts from the last new message.
      const { size } = new Set(history.connections.flatMap(({ arrivals }) => arrivals).map(({ payload }) => payload))
      if (timing === null && size > delivered) untilMs = Math.max(untilMs, tick() + waitMsMax)
      delivered = size
      if (tick() > untilMs || !verdict.differences.some(mayPass)) return verdict
    }
  }

  /** A new subscriber reads what is retained. Only the latest one counts, because the earlier ones came too soon. */
  async #audit(): Promise<void> {
    if (!this.#program.steps.some(({ retain }) => retain)) return
    const { history } = this.#stage
    const auditor = this.#client(AUDITOR)
    await auditor.leave('disconnect')
    history.connections = history.connections.filter(({ client }) => client !== AUDITOR)
    await this.#connect(auditor, CLEAN)
    await this.#act(auditor, { ...DEFAULTS, number: 0, who: AUDITOR, does: 'subscribe', topic: 't/#', qos: 1 })
    await this.#quiet(QUIET_MS)
  }

  async #quiet(ms: number): Promise<void> {
    const { target, tick } = this.#stage
    for (let leftMs = ms; leftMs > 0; leftMs = this.#lastPacketMs + QUIET_MS - tick()) await target.sleep(leftMs + 1)
  }

  /** A broker without tenants must also forget the sessions and the retained messages. */
  async #cleanUp(): Promise<void> {
    const { tenant, history } = this.#stage
    await inWaves([...this.#clients.values()], async (client) => {
      await client.leave('disconnect')
      if (tenant.prefix === '') return
      await client.connect(CLEAN)
      const retained = client.id === AUDITOR ? history.connections.flatMap(({ arrivals }) => arrivals) : []
      const deletion = { payload: '', qos: 1, retain: true, expirySeconds: Infinity, publisher: AUDITOR } as const
      for (const topic of new Set(retained.map((each) => each.topic)))
        await this.#within(client.publish({ ...deletion, topic }))
      await client.leave('disconnect')
    })
  }
}

async function inWaves(clients: Client[], act: (client: Client, index: number) => Promise<void>): Promise<void> {
  for (let from = 0; from < clients.length; from += CROWD_WAVE)
    await Promise.all(clients.slice(from, from + CROWD_WAVE).map((client, i) => act(client, from + i)))
}
