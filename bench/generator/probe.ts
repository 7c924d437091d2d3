/**
 * The latency probe: a quiet tenant that sends one message per millisecond from a publisher to a subscriber, in an open
 * loop. It runs as a separate, mostly sleeping process for the whole run, so that it adds little to the latencies that
 * it measures.
 */

import { encodePublish } from '../../src/loadgen/codec.ts'
import { clockMicros } from '../../src/loadgen/latency.ts'
import { Link } from '../../src/loadgen/link.ts'
import type { Target } from '../../src/loadgen/spec.ts'

const topic = 'probe'
/** Latencies since the parent's last request, grouped by second of arrival. */
let seconds: number[][] = []
let requestedMs = performance.now()
const packet = encodePublish({ version: 4, qos: 0, retain: false, topic, payload: Buffer.alloc(64) })

class Publisher extends Link {
  send(): void {
    packet.writeUInt32LE(clockMicros(), packet.length - 4)
    this.append(packet, 0, packet.length)
    this.flush()
  }
}

class Subscriber extends Link {
  override onPublish(_head: number, _packetId: number, _payload: number, end: number): void {
    const micros = (seconds[Math.floor((performance.now() - requestedMs) / 1000)] ??= [])
    micros.push((this.now - this.view.getUint32(end - 4, true)) | 0)
  }
}

process.once('disconnect', () => process.exit(1))
process.once('message', async ({ host, port, tls = false }: Target) => {
  const options = { host, port, tls, version: 4, username: 'quiet/bench' } as const
  const publisher = new Publisher({ ...options, clientId: 'publisher' })
  const subscriber = new Subscriber({ ...options, clientId: 'subscriber' })
  await Promise.all([publisher.open(), subscriber.open()])
  await subscriber.subscribe([topic], 0)
  setInterval(() => publisher.send(), 1)
  // Reply to each request with the latencies since the previous one.
  process.on('message', () => {
    process.send!(Array.from(seconds, (micros) => micros ?? []))
    seconds = []
    requestedMs = performance.now()
  })
  process.send!([])
})
