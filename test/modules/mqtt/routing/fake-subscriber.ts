import type { ProtocolVersion } from '../../../../src/mqtt/codec/index.ts'
import { FlushQueue } from '../../../../src/mqtt/connection/flush-queue.ts'
import { WriteBuffer } from '../../../../src/mqtt/connection/write-buffer.ts'
import { TrafficCounters } from '../../../../src/mqtt/metrics/traffic-counters.ts'
import { sendQos0 } from '../../../../src/mqtt/routing/clean/deliver.ts'
import type { LocalTarget, Subscriber } from '../../../../src/mqtt/routing/clean/subscriber.ts'
import type { Publication } from '../../../../src/mqtt/routing/publication.ts'
import { FakeTransport } from '../connection/fake-transport.ts'
import { Client } from '../connection/harness.ts'

/** A subscriber that records what it receives. */
export class FakeSubscriber implements Subscriber {
  lastBroadcast = 0
  readonly clientId: string
  readonly version: ProtocolVersion
  clientPacketBytesMax = Number.POSITIVE_INFINITY
  outputBytesMax = 1 << 20
  individual = false
  streaming = false
  capacity = 1
  readonly transport = new FakeTransport()
  readonly queue = new FlushQueue(() => {})
  readonly traffic = new TrafficCounters()
  readonly output = new WriteBuffer(this.transport, this.queue)
  /** The messages passed to `deliver`, as `payload qos ids`. */
  readonly delivered: string[] = []
  readonly drops: string[] = []
  readonly live: string[] = []

  constructor(clientId: string, version: ProtocolVersion = 5) {
    this.clientId = clientId
    this.version = version
    this.transport.version = version
  }

  deliverPackets(packets: Buffer, count: number, topic: string, timestamp: number): 0 | 1 {
    this.live.push(`${topic} ${timestamp}`)
    return sendQos0(this, packets, 0, packets.length, count, topic)
  }

  dropped(count: number, reason: string): void {
    this.drops.push(`${count} ${reason}`)
  }

  deliver(publication: Publication, target: LocalTarget): void {
    const payload = Buffer.from(publication.message().payload).toString()
    const qos = Math.min(publication.qos, target.qos)
    const retain = publication.retain && target.retainAsPublished ? ' retain' : ''
    this.delivered.push(`${payload} q${qos}${retain} [${target.subscriptionIds}]`)
  }

  credit(): number {
    return this.capacity
  }

  /** The payloads that arrived as plain QoS 0 packets. */
  plain(): string[] {
    this.output.flush()
    const client = new Client(null as never, this.transport, this.version)
    return client.payloads()
  }
}
