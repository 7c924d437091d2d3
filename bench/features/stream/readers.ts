/** `streams readers`: the effect of a slow reader, and of many replays, on live traffic that the stream records. */
import { PUBACK } from '../../../src/loadgen/codec.ts'
import { forEachBounded } from '../../../src/loadgen/context.ts'
import { Link } from '../../../src/loadgen/link.ts'
import { completeSpec, type Measured, type Target } from '../../../src/loadgen/spec.ts'
import { accounting, count, formatNumber, table } from '../../harness/report.ts'
import { generate } from '../../harness/scenarios/run.ts'
import { createStream } from './api.ts'
import { FILTER, type Load, log, openPublishers, publish, Reader, STREAM, sum, verdict, withCluster } from './load.ts'

export interface ReadersLoad extends Load {
  topics: number
  messages: number
  replays: number
  rate: number
  seconds: number
}

/** The live traffic counts as undisturbed if it loses nothing, and its p99 latency grows at most by this factor. */
const GOAL = 2
const SLOW_ACK_MS = 100

export function measureReaders(load: ReadersLoad): Promise<string> {
  return withCluster(load, async (cluster) => {
    const { target } = cluster
    const { partitions, rate, seconds } = load
    const spec = completeSpec('persistent-online', { rate, seconds })
    await createStream(target, { name: STREAM, filters: [FILTER, `${spec.topicPrefix}/#`], partitions })
    const publishers = await openPublishers(target, load, load.topics)
    await publish(publishers, load.messages)
    await publishers.close()

    const rows: string[][] = []
    /** The live clients run in a process of their own, so that the readers do not delay them there. */
    const live = async (name: string, readers: readonly (Link & { received: number })[], alone?: Measured) => {
      const beganMs = performance.now()
      const filter = `$stream/${STREAM}@earliest/${FILTER}`
      const subscribe = forEachBounded(readers, async (reader) => {
        await reader.open()
        await reader.subscribe([filter], 1)
      })
      const [measured] = await Promise.all([generate({ target }, spec, () => {}, { shared: true }), subscribe])
      const received = readers.map((reader) => reader.received)
      const replayed = (sum(received) * 1_000) / (performance.now() - beganMs)
      const rssMib = Math.max(...cluster.rssMib())
      await Promise.all(readers.map((reader) => reader.close()))
      if (measured.lost + measured.duplicated + measured.outOfOrder > 0) throw new Error(accounting(measured))
      if (received.includes(0)) throw new Error('A reader received nothing')
      if (received.includes(load.messages)) throw new Error('A replay ended too early: raise --messages')
      const { p50, p99, max } = measured.latency!
      rows.push([
        ...[name, count(measured.receivedPerSecond), ...[p50, p99, max].map((micros) => formatNumber(micros / 1_000))],
        ...[count(replayed), count(rssMib), ...(alone ? verdict(p99 / alone.latency!.p99, '<=', GOAL) : [])],
      ])
      log(rows.at(-1)!.join('  '))
      return measured
    }
    await live('warm-up', [])
    const alone = await live('alone', [])
    await live('beside a slow reader', [new SlowReader(target)], alone)
    const options = { name: 'replay', persistent: false, partitions }
    const replays = Array.from({ length: load.replays }, (_, i) => new Reader(target, i, options))
    await live(`beside ${load.replays} replays`, replays, alone)
    const head = [
      'live traffic',
      'messages/s',
      'p50 ms',
      'p99 ms',
      'max ms',
      'replayed/s',
      'RSS MiB',
      'p99 ratio',
      'goal',
    ]
    return table(head, rows.slice(1))
  })
}

/** Acknowledges one message per interval. */
class SlowReader extends Link {
  received = 0
  readonly #pending: number[] = []
  readonly #timer = setInterval(() => this.#acknowledge(), SLOW_ACK_MS).unref()

  constructor({ host, port }: Target) {
    super({ host, port, version: 4, clientId: 'slow' })
  }

  override onPublish(_head: number, packetId: number): void {
    this.received++
    this.#pending.push(packetId)
  }

  override close(): Promise<void> {
    clearInterval(this.#timer)
    return super.close()
  }

  #acknowledge(): void {
    const packetId = this.#pending.shift()
    if (packetId === undefined) return
    this.appendAck(PUBACK, packetId)
    this.flush()
  }
}
