import type { Random } from '../../../src/base/time/clock.ts'
import { check, type Publish, type Violation } from './checker.ts'
import { payloadOf } from './peer.ts'
import { mustConnect, type Stage, tryConnect } from './stage.ts'
import { Subscriber } from './subscriber.ts'
import { NEVER, type TestClient } from './test-client.ts'

/** The Will Delay Interval of the clients that have one, in seconds. */
const DELAY_SECONDS = 1
/** If a broker crashes while it publishes a will, the will is retried after 30 s: see `inbox/wills/store/will.ts`. */
const FIRED_MS_MAX = 70_000

interface Bearer {
  name: string
  qos: 1 | 2
  delaySeconds: number
  expirySeconds: number
  connection: TestClient | null
  /** The will of the current or most recent connection. */
  will: Publish | null
  /** When the client closed the connection or found it closed. */
  lostMs: number
}

/**
 * Clients with wills connect, disconnect with and without DISCONNECT, and are online when the node crashes. Every
 * persistent subscriber must receive each due will once, and no other.
 */
export class WillScenario {
  /** The number of wills that had to be published. */
  due = 0
  readonly #stage: Stage
  readonly #random: Random
  readonly #watchers: Subscriber[]
  readonly #bearers: Bearer[]
  #wills = 0

  /** @param random decides which clients leave, and when the node crashes */
  constructor(stage: Stage, random = stage.surroundings.random) {
    this.#stage = stage
    this.#random = random
    const { surroundings } = stage
    this.#watchers = ['awake', 'asleep'].map(
      (clientId) => new Subscriber({ clientId, version: 5, surroundings, filter: 'w/#', qos: 2, ackMsMax: 3 }),
    )
    const kinds: [string, 1 | 2, number, number][] = [
      ['at-once', 1, 0, NEVER],
      ['at-once-2', 2, 0, NEVER],
      ['transient', 2, 0, 0],
      ['ends', 1, DELAY_SECONDS, 0],
      ['later', 2, DELAY_SECONDS, NEVER],
      ['later-1', 1, DELAY_SECONDS, 1_000],
    ]
    this.#bearers = kinds.map(([name, qos, delaySeconds, expirySeconds]) => ({
      name,
      qos,
      delaySeconds,
      expirySeconds,
      connection: null,
      will: null,
      lostMs: 0,
    }))
  }

  async run(rounds: number): Promise<Violation[]> {
    const stage = this.#stage
    const { surroundings } = stage
    for (const watcher of this.#watchers) watcher.join()
    await stage.until(() => this.#watchers.every(({ subscribed }) => subscribed))
    this.#watchers[1]!.leave(true)
    for (let round = 0; round < rounds; round++) {
      for (const bearer of this.#bearers) await this.#come(bearer)
      for (const bearer of this.#bearers) await this.#maybeGo(bearer)
      await stage.pause(this.#random.float() * 10)
      await stage.crash()
      for (const bearer of this.#bearers) this.#lose(bearer)
      await stage.pause(this.#random.float() * 50)
      await stage.start()
    }
    for (const bearer of this.#bearers) if (bearer.will !== null) this.#mustFire(bearer)
    this.#watchers[1]!.join()
    const due = surroundings.history.publishes.filter(({ outcome }) => outcome === 'ok')
    this.due = due.length
    await stage.until(() => this.#watchers.every(({ got }) => due.every(({ id }) => got.has(id))), FIRED_MS_MAX)
    // Any will that was wrongly scheduled would have been published by now.
    await stage.pause(DELAY_SECONDS * 1_000 + 500)
    for (const watcher of this.#watchers) watcher.leave(true)
    return check(surroundings.history)
  }

  async #come(bearer: Bearer): Promise<void> {
    if (bearer.connection !== null) return
    const { surroundings } = this.#stage
    const id = `${bearer.name}-${++this.#wills}`
    const will: Publish = {
      id,
      publisher: bearer.name,
      topic: `w/${id}`,
      qos: bearer.qos,
      number: this.#wills,
      sends: 1,
      sentMs: surroundings.now(),
      answeredMs: null,
      outcome: 'unknown',
    }
    const { delaySeconds, expirySeconds, qos } = bearer
    const connected = await tryConnect(this.#stage, bearer.name, {
      will: { topic: will.topic, payload: payloadOf(id), qos, properties: { willDelayInterval: delaySeconds } },
      properties: { sessionExpiryInterval: expirySeconds },
    })
    this.#settleLast(bearer, connected !== null)
    surroundings.history.publishes.push(will)
    bearer.connection = connected?.talker ?? null
    bearer.will = will
    // Without a CONNACK, it is unknown whether the CONNECT was committed.
    if (connected === null) bearer.will = null
  }

  /** Decides whether the previous connection's will is due, now that the client has reconnected. */
  #settleLast(bearer: Bearer, isBack: boolean): void {
    const { will, delaySeconds, expirySeconds, lostMs } = bearer
    if (will === null) return
    if (delaySeconds === 0 || expirySeconds === 0) return this.#mustFire(bearer)
    // A reconnect within the delay discards the will [MQTT-3.1.3-9]. After a later one, the outcome is unknown.
    const { history, now } = this.#stage.surroundings
    if (isBack && now() < lostMs + delaySeconds * 1_000) {
      history.publishes.splice(history.publishes.indexOf(will), 1)
    }
    bearer.will = null
  }

  #mustFire(bearer: Bearer): void {
    bearer.will!.outcome = 'ok'
    bearer.will!.answeredMs = bearer.lostMs
    bearer.will = null
  }

  async #maybeGo(bearer: Bearer): Promise<void> {
    const { history } = this.#stage.surroundings
    const { connection, will } = bearer
    if (connection === null || this.#random.below(2) === 0) return
    if (this.#random.below(2) === 0) {
      connection.drop()
      this.#lose(bearer)
      return
    }
    connection.send({ cmd: 'disconnect', reasonCode: 0 })
    await this.#stage.until(() => connection.closed)
    bearer.connection = null
    bearer.will = null
    // The will is definitely discarded once the same client id reconnects to a node that does not crash meanwhile.
    const next = await mustConnect(this.#stage, bearer.name, { properties: { sessionExpiryInterval: NEVER } })
    next.talker.send({ cmd: 'disconnect', reasonCode: 0 })
    history.publishes.splice(history.publishes.indexOf(will!), 1)
  }

  #lose(bearer: Bearer): void {
    if (bearer.connection === null) return
    bearer.connection.drop()
    bearer.connection = null
    bearer.lostMs = this.#stage.surroundings.now()
  }
}
