/** The steps of the `queues` benchmark. They use only MQTT, so they work with any broker. */
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import { closeAll, forEachBounded, openAll, untilDone } from '../../../src/loadgen/context.ts'
import { Link, type LinkOptions } from '../../../src/loadgen/link.ts'
import type { Version } from '../../../src/loadgen/spec.ts'
import { BackEnd, Gateway, QueueCheck, Tally, type Traffic, topicPrefix } from './clients.ts'

/** How to reach one node. */
export type Address = Pick<LinkOptions, 'host' | 'port'> & Partial<LinkOptions>

export interface QueueLoadOptions extends Traffic {
  version: Version
  /** The Receive Maximum of a back end in MQTT 5, or 0 to announce none. */
  window: number
  /** The number of queues that drain at a time. */
  draining: number
  /** Reads through `$oshare` instead of `$share`, if there are members. */
  ordered?: boolean
}

const SESSION_EXPIRY_SECONDS = 86_400
const STALL_MS = 60_000

export class QueueLoad {
  readonly tally = new Tally()
  readonly #nodes: readonly Address[]
  readonly #options: QueueLoadOptions
  readonly #gateways: Gateway[]
  readonly #queues: number[]

  /** @param nodes the clients take these in turn */
  constructor(nodes: readonly Address[], options: QueueLoadOptions) {
    this.#nodes = nodes
    this.#options = { ...options }
    this.#gateways = Array.from({ length: options.gateways }, (_, i) => new Gateway(this.#link(`g${i}`, i), options, i))
    this.#queues = Array.from({ length: options.queues }, (_, i) => i)
  }

  get acknowledged(): number {
    return this.#gateways.reduce((sum, gateway) => sum + gateway.acknowledged, 0)
  }

  /** Creates the sessions, and connects the gateways. */
  async prepare(): Promise<void> {
    await this.createSessions()
    await openAll(this.#gateways)
  }

  /** Creates the persistent sessions of every `step`-th queue, and leaves them offline. */
  async createSessions(step = 1): Promise<void> {
    const { members, ordered, run } = this.#options
    const queues = this.#queues.filter((queue) => queue % step === 0)
    await forEachBounded(queues, async (queue) => {
      const group = members === 0 ? '' : `${ordered ? '$oshare' : '$share'}/${run}/`
      for (const options of this.#backEnds(queue)) {
        const link = new Link(options)
        await link.open()
        await link.subscribe([`${group}${topicPrefix(this.#options, queue)}/+`], 1)
        await link.close(disconnectPacket)
      }
    })
  }

  /** Resolves when the broker has acknowledged every message. */
  async fill(): Promise<void> {
    this.publishUpTo(this.#options.messages)
    await this.untilAcknowledged()
    await this.closeGateways()
  }

  /** Publishes until the total is `messages`. A drain then expects that many. */
  publishUpTo(messages: number): void {
    this.#options.messages = messages
    for (const gateway of this.#gateways) gateway.sendUpTo(messages)
  }

  async untilAcknowledged(): Promise<void> {
    const { messages } = this.#options
    const refused = () => this.#gateways.some((gateway) => gateway.refused > 0)
    const isOver = () => this.acknowledged >= messages || refused()
    const isDone = await untilDone(isOver, () => this.acknowledged, STALL_MS)
    if (refused()) throw new Error(`The broker refused a message after about ${this.acknowledged} of ${messages}`)
    if (!isDone) throw new Error(`The broker acknowledged ${this.acknowledged} of ${messages} messages, then stalled`)
  }

  closeGateways(): Promise<void> {
    return closeAll(this.#gateways, disconnectPacket)
  }

  /** Resumes the sessions. Rejects unless each gets its share of the first `messages`, once and in order. */
  async drain(messages = this.#options.messages): Promise<void> {
    const { tally } = this
    const drainQueue = async (queue: number) => {
      const check = new QueueCheck({ ...this.#options, messages }, queue, tally)
      const links = this.#backEnds(queue).map((options, member) => new BackEnd(options, check, member))
      await openAll(links)
      await check.complete
      await closeAll(links, disconnectPacket)
    }
    let isOver = false
    const all = forEachBounded(this.#queues, drainQueue, this.#options.draining).finally(() => {
      isOver = true
    })
    await Promise.race([
      all,
      untilDone(
        () => isOver,
        () => tally.arrivals,
        STALL_MS,
      ),
    ])
    const { arrivals, duplicated, outOfOrder, foreign } = tally
    const lost = messages - (arrivals - duplicated - foreign)
    if (lost + duplicated + outOfOrder + foreign === 0) return
    throw new Error(
      `The drain is wrong: ${lost} lost, ${duplicated} duplicated, ${outOfOrder} out of order, ${foreign} never sent`,
    )
  }

  /** Deletes the sessions, with whatever their queues still hold. */
  async deleteSessions(): Promise<void> {
    await forEachBounded(this.#queues, async (queue) => {
      for (const options of this.#backEnds(queue)) {
        const link = new Link({ ...options, clean: true, sessionExpirySeconds: 0 })
        await link.open()
        await link.close(disconnectPacket)
      }
    })
  }

  #backEnds(queue: number): LinkOptions[] {
    const { members, window } = this.#options
    return Array.from({ length: Math.max(1, members) }, (_, member) => ({
      ...this.#link(`q${queue}m${member}`, queue + member),
      clean: false,
      sessionExpirySeconds: SESSION_EXPIRY_SECONDS,
      window,
    }))
  }

  #link(name: string, index: number): LinkOptions {
    const { version, run } = this.#options
    return { ...this.#nodes[index % this.#nodes.length]!, version, clientId: `${run}${name}` }
  }
}
