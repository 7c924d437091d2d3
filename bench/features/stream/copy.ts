/** `streams copy`: how long new nodes take to copy a recorded stream, and what a live publisher notices meanwhile. */
import { setTimeout as delay } from 'node:timers/promises'
import { Fifo } from '../../../src/base/collections/fifo.ts'
import { PublishRing } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import type { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { count, formatNumber, table } from '../../harness/report.ts'
import { until } from '../../harness/until.ts'
import { createStream, verifyRecorded } from './api.ts'
import { FILTER, type Load, log, openPublishers, publish, reach, STREAM, topicOf, withCluster } from './load.ts'

export interface CopyLoad extends Load {
  topics: number
  bytes: number
  rate: number
  baseline?: string
}

export interface CopyResult {
  /** The time from starting the new nodes until every range had three voters. */
  seconds: number
  /** The CPU time of all nodes. */
  cpuSeconds: number
  /** The highest resident memory of any node. */
  peakRssMib: number
  /** The live publisher's messages. The stream has recorded those that were acknowledged without an error. */
  live: { acknowledged: number; failed: number; p50Ms: number; p99Ms: number; maxMs: number }
}

const VOTERS = 3
const POLL_MS = 250
const COPY_MS_MAX = 4 * 3_600_000
/** Live messages do not follow `--payload`: large ones would add more data during the copy than the stream had before. */
const LIVE_PAYLOAD_BYTES = 1_024
const TICK_MS = 10
const IN_FLIGHT_MAX = 1_000

export async function measureCopy(load: CopyLoad): Promise<string> {
  if (load.nodes !== 1) throw new Error('The stream is recorded on one node: omit --nodes')
  const rows = [['this build', ...(await recordAndCopy(load))]]
  if (load.baseline !== undefined)
    rows.push(['baseline', ...(await recordAndCopy({ ...load, checkout: load.baseline }))])
  const head = ['build', 'recording s', 'copy s', 'copy / recording', 's per GB', 'CPU s', 'peak RSS MiB']
  return table([...head, 'live acks', 'failed', 'p50 ms', 'p99 ms', 'max ms'], rows)
}

function recordAndCopy(load: CopyLoad): Promise<string[]> {
  return withCluster(load, async (cluster) => {
    const { target } = cluster
    const { partitions, bytes, payload } = load
    await createStream(target, { name: STREAM, filters: [FILTER], partitions, retentionBytes: 2 ** 40 })
    const publishers = await openPublishers(target, load, load.topics)
    const beganMs = performance.now()
    await publish(publishers, Math.ceil(bytes / payload))
    const recording = (performance.now() - beganMs) / 1_000
    await publishers.close()
    log(`recorded in ${formatNumber(recording)} s`)
    const { seconds, cpuSeconds, peakRssMib, live } = await copyToNewNodes(cluster, {
      ...load,
      payload: LIVE_PAYLOAD_BYTES,
    })
    if (live.failed === 0) await verifyRecorded(target, STREAM, publishers.acknowledged + live.acknowledged)
    return [
      ...[recording, seconds, seconds / recording, (seconds * 1e9) / bytes, cpuSeconds].map(formatNumber),
      ...[peakRssMib, live.acknowledged, live.failed].map(count),
      ...[live.p50Ms, live.p99Ms, live.maxMs].map(formatNumber),
    ]
  })
}

/**
 * Grows a cluster of one node to three, and waits until every range has three voters. Meanwhile, a QoS 1 client
 * publishes `rate` messages per second to a recorded topic.
 */
export async function copyToNewNodes(
  cluster: LocalCluster,
  { rate, payload }: { rate: number; payload: number },
): Promise<CopyResult> {
  const publisher = new LivePublisher(cluster.target, payload)
  await publisher.open()
  const before = { ms: performance.now(), cpu: cluster.cpuMicros() }
  const ticker = setInterval(() => publisher.sendUpTo(((performance.now() - before.ms) * rate) / 1_000), TICK_MS)
  let peakRssMib = 0
  const isCopied = async () => {
    await delay(POLL_MS)
    peakRssMib = Math.max(peakRssMib, ...cluster.rssMib())
    return (await cluster.ranges.list()).every(({ voters, leader }) => voters >= VOTERS && leader !== null)
  }
  try {
    await cluster.grow(VOTERS)
    await until('every range has three voters', isCopied, COPY_MS_MAX)
  } finally {
    clearInterval(ticker)
  }
  const seconds = (performance.now() - before.ms) / 1_000
  const cpuSeconds = (cluster.cpuMicros() - before.cpu) / 1e6
  await reach(publisher.due, 'acknowledged', () => publisher.latenciesMs.length)
  await publisher.close()
  return { seconds, cpuSeconds, peakRssMib, live: publisher.result() }
}

class LivePublisher extends Link {
  due = 0
  #sent = 0
  /** When each unsent message was due. */
  readonly #unsent = new Fifo<number>()
  readonly latenciesMs: number[] = []
  #failed = 0
  readonly #ring: PublishRing
  /** The due time of each unacknowledged message, by packet id. */
  readonly #sentMs = new Map<number, number>()
  #packetId = 1

  constructor({ host, port }: Target, payloadBytes: number) {
    super({ host, port, version: 5, clientId: 'live' })
    const message = { version: 5, qos: 1, retain: false, payloadBytes } as const
    this.#ring = new PublishRing({ ...message, publisher: 0, topics: [topicOf(0)], slotsMin: 1 })
  }

  sendUpTo(total: number): void {
    for (; this.due < total; this.due++) this.#unsent.push(performance.now())
    this.onChunkEnd()
  }

  protected override onChunkEnd(): void {
    const { bytes, starts } = this.#ring
    while (this.#unsent.length > 0 && this.#sentMs.size < Math.min(IN_FLIGHT_MAX, this.receiveMaximum)) {
      this.#sentMs.set(this.#packetId, this.#unsent.shift()!)
      this.#packetId = this.#ring.stamp(0, 1, this.#sent++, 0, this.#packetId)
      this.append(bytes, starts[0]!, starts[1]!)
    }
    this.flush()
  }

  override onAck(_type: number, packetId: number, failed: boolean): void {
    this.latenciesMs.push(performance.now() - this.#sentMs.get(packetId)!)
    this.#sentMs.delete(packetId)
    if (failed) this.#failed++
  }

  result(): CopyResult['live'] {
    const sorted = Float64Array.from(this.latenciesMs).sort()
    const at = (share: number) => sorted[Math.ceil(share * sorted.length) - 1]!
    const failed = this.#failed
    return { acknowledged: sorted.length - failed, failed, p50Ms: at(0.5), p99Ms: at(0.99), maxMs: at(1) }
  }
}
