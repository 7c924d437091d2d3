/**
 * The `offline-fan-out` scenario: each message goes to many offline persistent sessions. It measures inserts per
 * second, disk bytes per insert, and how many copies of the payload are in the write-ahead log. "Received" counts
 * inserts, and latency is that of the acknowledgements.
 */
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { encodePublish, PUBACK } from '../../../src/loadgen/codec.ts'
import { type Context, linkOptions, openAll, untilDone } from '../../../src/loadgen/context.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Measured } from '../../../src/loadgen/spec.ts'
import { anomalyCounts } from '../../../src/loadgen/steady.ts'
import { OrderedTracker } from '../../../src/loadgen/tracker.ts'
import { DiskCostMeter } from './disk-cost.ts'
import { type Account, createAckedPublishers, createSessions, readBack } from './offline-acks.ts'

const stallMs = 15_000
/** Number of sessions that reconnect at the end to verify that nothing is missing. */
const checkedSessions = 20
const markerBytes = 24

export async function runOfflineFanOut(context: Context): Promise<Measured> {
  const { spec, meter, run } = context
  if (spec.qos === 0) throw new Error('Scenario "offline-fan-out" needs --qos 1 or 2: QoS 0 is not queued')
  const topic = `bench/${run}/all`
  await createSessions(context, spec.sessions, () => topic)
  const log = await countInLog(context, `bench/${run}/all`)

  const flow = createAckedPublishers(context, { topicsOf: () => [topic], limit: spec.messages })
  await openAll(flow.publishers)
  const total = spec.messages * spec.connections
  const acked = () => flow.publishers.reduce((sum, publisher) => sum + publisher.acked, 0)
  const stopProgress = meter.progress(context.report)
  const diskCost = new DiskCostMeter(context.target)
  await diskCost.open()
  meter.open()
  flow.running = true
  for (const publisher of flow.publishers) publisher.pump()
  const done = await untilDone(() => acked() >= total, acked, stallMs)
  const window = { ...meter.close(), latency: meter.finalLatency(0) }
  stopProgress()
  if (!done) throw new Error(`The broker acknowledged ${acked()} of ${total} messages, then nothing for 15 s`)
  const inserts = total * spec.sessions
  const cost = await diskCost.metrics(inserts)
  const used = window.brokerCpuPercent
  const checked = await checkSome(context, total)
  return {
    ...window,
    received: inserts,
    receivedPerSecond: inserts / window.seconds,
    cpuMicrosPerMessage: used === null ? null : (used * window.seconds * 1e4) / inserts,
    sent: total,
    ...checked,
    extra: { publishesPerSecond: total / window.seconds, ...cost, ...log, ...anomalyCounts(flow) },
  }
}

/** Publishes a message with a unique marker, and counts the marker in the broker's write-ahead log. */
async function countInLog(context: Context, topic: string): Promise<Record<string, number>> {
  const { directory } = context.target
  if (directory === null) return {}
  const marker = randomBytes(markerBytes)
  const payload = Buffer.concat([marker, Buffer.alloc(Math.max(0, context.spec.payload - markerBytes), 0x62)])
  const probe = new Probe(linkOptions(context, 'probe'))
  await probe.open()
  await probe.publish(encodePublish({ version: context.spec.version, qos: 1, retain: false, topic, payload }))
  await probe.close()
  return { payloadInLog: countMarker(directory, marker) }
}

class Probe extends Link {
  #acked: () => void = () => {}

  publish(packet: Buffer): Promise<void> {
    const body = packet[1]! > 127 ? 3 : 2
    packet.writeUInt16BE(1, body + 2 + packet.readUInt16BE(body))
    this.append(packet, 0, packet.length)
    this.flush()
    return new Promise((resolve) => {
      this.#acked = resolve
    })
  }

  override onAck(type: number): void {
    if (type === PUBACK) this.#acked()
  }
}

/** Counts the marker in all write-ahead logs under a directory. RocksDB names them `<number>.log`. */
function countMarker(directory: string, marker: Buffer): number {
  let found = 0
  for (const name of readdirSync(directory, { recursive: true, encoding: 'utf8' })) {
    if (!/\d+\.log$/.test(name)) continue
    const bytes = readFileSync(join(directory, name))
    for (let at = bytes.indexOf(marker); at >= 0; at = bytes.indexOf(marker, at + marker.length)) found++
  }
  return found
}

/** Reconnects a sample of the sessions, each of which must receive all messages in order. */
function checkSome(context: Context, messages: number): Promise<Account> {
  const { sessions } = context.spec
  const step = Math.max(1, Math.floor(sessions / checkedSessions))
  const some = Array.from({ length: Math.min(sessions, checkedSessions) }, (_, i) => i * step)
  return readBack(context, some, messages * some.length, () => new OrderedTracker())
}
