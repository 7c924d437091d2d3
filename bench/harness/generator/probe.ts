/**
 * The latency probe: a quiet tenant that sends one message per millisecond from a publisher to a subscriber, in an open
 * loop. It runs as a separate, mostly sleeping process for the whole run, so that it adds little to the latencies that
 * it measures. With `isPersistent`, it sends fewer messages, at QoS 1 and to a persistent session.
 */

import { encodePublish, PUBACK } from '../../../src/loadgen/codec.ts'
import { SILENCE_MS_MAX, untilDone } from '../../../src/loadgen/context.ts'
import { clockMicros } from '../../../src/loadgen/latency.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'

const topic = 'probe'
const PAYLOAD_BYTES = 64
const PERSISTENT_INTERVAL_MS = 20
/** Latencies since the parent's last request, grouped by the second in which the message was sent. */
let seconds: number[][] = []
/** The messages' stamps wrap around, so they cannot tell the second of a long measurement. */
let requestedMs = performance.now()
let sent = 0
let received = 0

class Publisher extends Link {
  send(packet: Buffer, qos: number): void {
    sent++
    if (qos > 0) packet.writeUInt16BE(1 + (sent % 65_535), packet.length - PAYLOAD_BYTES - 2)
    packet.writeUInt32LE(sent, packet.length - 8)
    packet.writeUInt32LE(clockMicros(), packet.length - 4)
    this.append(packet, 0, packet.length)
    this.flush()
  }
}

class Subscriber extends Link {
  override onPublish(_head: number, packetId: number, _payload: number, end: number): void {
    const number = this.view.getUint32(end - 8, true)
    if (number !== ++received) throw new Error(`The probe expected message ${received}, but received ${number}`)
    const micros = (this.now - this.view.getUint32(end - 4, true)) | 0
    const second = Math.floor(Math.max(0, performance.now() - requestedMs - micros / 1_000) / 1_000)
    ;(seconds[second] ??= []).push(micros)
    if (packetId === 0) return
    this.appendAck(PUBACK, packetId)
    this.flush()
  }
}

process.once('disconnect', () => process.exit(1))
process.once('message', async ({ host, port, tls = false, isPersistent }: Target & { isPersistent?: boolean }) => {
  const qos = isPersistent ? 1 : 0
  const packet = encodePublish({ version: 4, qos, retain: false, topic, payload: Buffer.alloc(PAYLOAD_BYTES) })
  const options = { host, port, tls, version: 4, username: 'quiet/bench' } as const
  const publisher = new Publisher({ ...options, clientId: 'publisher' })
  const subscriber = new Subscriber({ ...options, clientId: 'subscriber', clean: !isPersistent })
  await Promise.all([publisher.open(), subscriber.open()])
  await subscriber.subscribe([topic], qos)
  setInterval(() => publisher.send(packet, qos), isPersistent ? PERSISTENT_INTERVAL_MS : 1)
  // Reply to each request with the latencies since the previous one, including those of the messages in flight.
  process.on('message', async () => {
    const due = sent
    const hasArrived = await untilDone(
      () => received >= due,
      () => received,
    )
    if (!hasArrived) throw new Error(`The probe received nothing for ${SILENCE_MS_MAX / 1000} s`)
    process.send!(Array.from(seconds, (micros) => micros ?? []))
    seconds = []
    requestedMs = performance.now()
  })
  process.send!([])
})
