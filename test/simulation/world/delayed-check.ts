import type { TenantId } from '../../../src/domain/ids.ts'
import { checkDisk } from './disks.ts'
import { Faults } from './faults.ts'
import { Violation } from './history.ts'
import { oneOf, type Plan, planOf } from './plan.ts'
import { PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

const FAULTS: Plan['meanMs'] = {
  crash: 2_500,
  'power loss': 6_000,
  'symmetric partition': 6_000,
  pause: 6_000,
  transfer: 500,
  'clock jump': 2_000,
}
const DURATION_MS = 8_000
/** Nodes agree on cluster time within about one network delay. */
const CLOCK_SKEW_MS = 100

interface Sent {
  delaySeconds: number
  sentMs: number
  /** `unknown` if the message may or may not be stored, and `cancelling` while a cancellation has no result. */
  state: 'unknown' | 'accepted' | 'cancelling' | 'cancelled'
  deliveries: number
}

/**
 * Checks guarantee M13. A persistent session publishes delayed QoS 2 messages and retransmits them, an operator
 * cancels some, and a persistent session receives them. The payload is the index of the message.
 */
class DelayedCheck {
  readonly sent: Sent[] = []
  readonly #it: BrokerWorld
  readonly #clients = new Map<string, ScriptedClient>()
  /** The QoS 2 deliveries that await their PUBREL. A repeated PUBLISH with such a packet id is the same delivery. */
  readonly #unreleased = new Set<number>()
  /** The index of the last delivered message of each delay. */
  readonly #lastOf = new Map<number, number>()
  #isCalm = false
  #isPublishing = false

  constructor(it: BrokerWorld) {
    this.#it = it
  }

  async start(): Promise<void> {
    const subscriber = await this.#it.world.resolve(this.#client('subscriber'))
    await this.#it.world.resolve(subscriber.subscribe('t/#', 2))
    for (const loop of [this.#publish(), this.#cancel(), this.#stayConnected()]) {
      loop.catch((error: unknown) => this.#it.world.fail(error))
    }
  }

  calm(): void {
    this.#isCalm = true
  }

  missing(): string | null {
    if (this.#isPublishing) return 'the publisher has no PUBREC'
    const lost = this.sent.findIndex(({ state, deliveries }) => state === 'accepted' && deliveries === 0)
    return lost < 0 ? null : `message ${lost} was not delivered`
  }

  async #publish(): Promise<void> {
    this.#isPublishing = true
    while (!this.#isCalm) {
      const delaySeconds = this.#it.world.random.below(3)
      const sent: Sent = { delaySeconds, sentMs: this.#it.world.elapsedMs, state: 'unknown', deliveries: 0 }
      const index = this.sent.push(sent) - 1
      for (let dup = false; ; dup = true) {
        const client = await this.#client('publisher')
        const options = { qos: 2, dup, messageId: index + 1 } as const
        const { code } = await client.publish(`$delayed/${delaySeconds}/t/${index}`, `${index}`, options)
        if (code === 0 && sent.state === 'unknown') sent.state = 'accepted'
        if (code === 0 || !client.closed) break
      }
      await this.#sleep(this.#it.world.random.below(20))
    }
    this.#isPublishing = false
  }

  /** Cancels the message that is due next, to race with its claim. */
  async #cancel(): Promise<void> {
    while (!this.#isCalm) {
      await this.#sleep(200)
      if (this.#it.up.length > 0) this.#cancelNext().catch(() => this.#it.count('cancel failed'))
    }
  }

  async #cancelNext(): Promise<void> {
    const { delayed } = oneOf(this.#it.world.random, this.#it.up).node!.dataPlane.parts
    const [next] = (await delayed.list(TENANT as TenantId, { filter: 't/+', after: null, limit: 1 })).messages
    const sent = next && this.sent[Number(next.message.topic.slice(2))]
    if (sent?.state !== 'accepted') return
    sent.state = 'cancelling'
    const outcome = await delayed.cancel(TENANT as TenantId, next!.id)
    this.#it.count(`cancel ${outcome}`)
    sent.state = outcome === 'cancelled' ? 'cancelled' : 'accepted'
    if (sent.state === 'cancelled' && sent.deliveries > 0) this.#fail('a delivered message was reported as cancelled')
  }

  async #stayConnected(): Promise<void> {
    for (;;) {
      await this.#client('subscriber')
      await this.#sleep(100)
    }
  }

  async #client(id: string): Promise<ScriptedClient> {
    for (;;) {
      const known = this.#clients.get(id)
      if (known?.closed === false) return known
      await this.#sleep(50)
      if (this.#it.up.length === 0) continue
      const client = new ScriptedClient(this.#it, oneOf(this.#it.world.random, this.#it.up))
      client.onPacket = (packet) => {
        if (packet.cmd === 'pubrel') this.#unreleased.delete(packet.messageId!)
        if (packet.cmd !== 'publish' || this.#unreleased.has(packet.messageId!)) return
        this.#unreleased.add(packet.messageId!)
        this.#delivered(Number(packet.payload))
      }
      if ((await client.connect(id, PERSISTENT_SESSION)).code === 0) this.#clients.set(id, client)
    }
  }

  #delivered(index: number): void {
    const sent = this.sent[index]!
    const earlyMs = sent.sentMs + sent.delaySeconds * 1_000 - this.#it.world.elapsedMs
    if (++sent.deliveries > 1) this.#fail(`message ${index} was delivered twice`)
    if (sent.state === 'cancelled') this.#fail(`message ${index} was delivered although it was cancelled`)
    if (earlyMs > CLOCK_SKEW_MS) this.#fail(`message ${index} was delivered ${earlyMs} ms early`)
    if (sent.state === 'unknown') return
    const last = this.#lastOf.get(sent.delaySeconds) ?? -1
    if (index < last) this.#fail(`message ${index} was delivered after message ${last}`)
    this.#lastOf.set(sent.delaySeconds, index)
  }

  #fail(what: string): void {
    this.#it.world.fail(new Violation(`M13: ${what}`))
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#it.world.clock.after(ms, resolve))
  }
}

/** Runs one seed of delayed publishes under faults. Throws at the first violation, and returns the number delivered. */
export async function runDelayed(seed: number, meanMs = FAULTS): Promise<number> {
  const it = await settledCluster(seed, 3)
  const { world } = it
  const check = new DelayedCheck(it)
  await check.start()
  await world.run(1_000)
  const faults = new Faults(planOf(seed, { nodes: 3, meanMs }), it)
  await world.run(DURATION_MS)
  faults.calm()
  check.calm()
  const isEmpty = () => it.up.every(({ node }) => node!.ready) && check.missing() === null
  for (const endMs = world.elapsedMs + 120_000; !isEmpty(); await world.run(250)) {
    if (world.elapsedMs > endMs) throw new Violation(`M13: ${check.missing()}`)
  }
  // Repeated deliveries would arrive now.
  await world.run(6_000)
  const damage = it.up.map(checkDisk).find((what) => what !== null)
  if (damage !== undefined) throw new Violation(damage)
  return check.sent.filter(({ deliveries }) => deliveries > 0).length
}
