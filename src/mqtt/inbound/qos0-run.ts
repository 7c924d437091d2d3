/**
 * Hot path: consecutive QoS 0 packets for the same subscribers are batched as a "run" and forwarded as one byte range,
 * without allocating. That lowers the cost per message from 0.19 to 0.07 µs (bench: `pairs`, `fan-out`).
 */
import { crossed, thresholds } from '../../domain/thresholds.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import { isShared } from '../memory/kept-messages.ts'
import { mayFanOut, sendQos0 } from '../routing/clean/deliver.ts'
import type { Fanout } from '../routing/lookup/fanout.ts'
import type { TopicSlot } from '../routing/lookup/topic-cache.ts'
import type { Publication, PublicationSource } from '../routing/publication.ts'
import { type PacketLoader, view } from './packet-loader.ts'

type RunDependencies = Dependencies<'clock' | 'hlc' | 'router' | 'userProperties'>

/** One client's current run, which occupies the bytes [start, end) of one buffer. */
export class Qos0Run implements PublicationSource {
  readonly #client: ClientInfo
  readonly #loader: PacketLoader
  readonly #deps: RunDependencies
  /** The subscribers of the current run, or null if there is no run. */
  #fanout: Fanout | null = null
  #slot: TopicSlot | null = null
  #buffer: Buffer | null = null
  #start = 0
  #end = 0
  #count = 0

  constructor(client: ClientInfo, loader: PacketLoader, deps: RunDependencies) {
    this.#client = client
    this.#loader = loader
    this.#deps = deps
  }

  /** Adds the current packet to the run, or starts a new run. Returns false if it cannot be forwarded unchanged. */
  add(slot: TopicSlot, fanout: Fanout): boolean {
    if (fanout.special.length > 0 || fanout.watch.messages || this.#deps.userProperties) return false
    const otherVersion = this.#client.version === 5 ? fanout.plain3 : fanout.plain5
    const size = view.end - view.frameStart
    if (otherVersion.length > 0 || view.topicAlias !== 0 || size > fanout.packetBytesMax || isShared(size)) return false
    // The message may wait for another node or behind a SUBSCRIBE, and an encoded packet cannot expire.
    if (view.messageExpirySeconds >= 0) return false
    const remote = fanout.remotes.length > 0
    const joins = this.#fanout === fanout && this.#end === view.frameStart && this.#buffer === view.buffer
    const full =
      this.#count >= this.#client.quota.runMax || (remote && view.end - this.#start > thresholds.remoteRunBytesMax)
    if (!joins || full) {
      if (joins && this.#count < this.#client.quota.runMax) crossed('remoteRunBytesMax')
      this.deliver()
      this.#slot = slot
      this.#fanout = fanout
      this.#buffer = view.buffer
      this.#start = view.frameStart
      this.#count = 0
    }
    this.#end = view.end
    this.#count++
    this.#deps.router.observeShortcut(this.#client.tenant, slot.entry.topic, this)
    return true
  }

  /** Returns the run's latest packet as a message, for an operator's live sample. */
  loadPublication(): Publication {
    return this.#loader.load(this.#slot!)
  }

  /** Counts and delivers the run, if there is one. */
  deliver(): void {
    const fanout = this.#fanout
    if (fanout === null) return
    this.#fanout = null
    const { clientId, version, traffic } = this.#client
    const { hlc, clock } = this.#deps
    const { topic } = this.#slot!.entry
    const subscribers = version === 5 ? fanout.plain5 : fanout.plain3
    const buffer = this.#buffer!
    const size = this.#end - this.#start
    const count = this.#count
    this.#loader.count(0, count, size)
    const allowed = mayFanOut(fanout, size, count, topic, 0)
    let taken = 0
    for (let i = 0; allowed && i < subscribers.length; i++) {
      const subscriber = subscribers[i]!
      taken += subscriber.streaming
        ? subscriber.deliverPackets(
            buffer.subarray(this.#start, this.#end),
            count,
            topic,
            hlc.next(clock.now()),
            clientId,
          )
        : sendQos0(subscriber, buffer, this.#start, size, count, topic)
    }
    traffic.send(this.#client.tenant, 0, taken * count, taken * size)
    if (fanout.remotes.length > 0) {
      const timestamp = hlc.next(clock.now())
      const packets = { version, buffer, start: this.#start, end: this.#end, count }
      for (const route of fanout.remotes) route.sendPackets(clientId, timestamp, packets)
    }
    this.#buffer = null
  }
}
