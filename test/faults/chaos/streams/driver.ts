/** Runs the stream workload against real nodes, through their MQTT listeners and the HTTP API. */
import { setTimeout as delay } from 'node:timers/promises'
import { Ranges } from '../../../../bench/harness/brokers/ranges.ts'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Peer } from '../../durability/peer.ts'
import { untilReal } from '../../durability/process-node.ts'
import type { ChaosChecker } from '../checker.ts'
import type { Cluster } from '../cluster.ts'
import { isOverload } from '../plan.ts'
import { createStream, listRecords, request } from './api.ts'
import { StreamWorkload } from './workload.ts'

/** A run can outlast its duration by one round and the recovery from it. */
const OVERTIME_MS = 120_000
/** Elections and reconnecting links follow a fault for this long. */
const AFTER_FAULT_MS = 6_000
const SPLIT_EVERY_MS = 3_000
const RANGES_MAX = 24
const ANSWER_MS_MAX = 60_000
const POLL_MS = 2_000

export class StreamDriver {
  readonly #cluster: Cluster
  readonly #checker: ChaosChecker
  readonly #workload: StreamWorkload
  #timer: NodeJS.Timeout | undefined
  #splits = 0

  constructor(cluster: Cluster, checker: ChaosChecker, { seed, ms }: { seed: number; ms: number }) {
    const random = seededRandom(seed ^ 0x57e4)
    this.#cluster = cluster
    this.#checker = checker
    this.#workload = new StreamWorkload(
      {
        random,
        dial: (handlers) => cluster.dial(random.below(cluster.size))(handlers),
        now: () => performance.now(),
        later: (delayMs, callback) => void setTimeout(callback, delayMs),
        create: (definition) => createStream(cluster.api, definition),
        list: (name, identify) => listRecords(cluster.api, name, identify),
        failed: (fromMs, untilMs) =>
          cluster.faultLog.between(fromMs - AFTER_FAULT_MS, untilMs).some(({ deed }) => !isOverload(deed)),
      },
      ms + OVERTIME_MS,
    )
  }

  get clients(): Peer[] {
    return this.#workload.clients
  }

  get counts(): Record<string, number> {
    return { ...this.#workload.counts, streamSplits: this.#splits }
  }

  start(): Promise<void> {
    return this.#workload.start()
  }

  /** Starts the load and the splits, until {@link calm} is called. */
  begin(): void {
    this.#workload.begin()
    // A split fails if it meets a fault or another range operation.
    this.#timer = setInterval(() => void this.#split().catch(() => {}), SPLIT_EVERY_MS)
  }

  calm(): void {
    clearInterval(this.#timer)
    this.#workload.calm()
  }

  /** Waits until the readers have caught up, or have received nothing for `silenceMs`. Reports each violation. */
  async verify(silenceMs: number): Promise<void> {
    const workload = this.#workload
    if (!(await untilReal(() => workload.waiting === null, ANSWER_MS_MAX))) {
      this.#checker.report('stuck', '-', workload.waiting!)
    }
    let progress = { deliveries: -1, atMs: 0 }
    for (; ; await delay(POLL_MS)) {
      const violations = await workload.verify().catch((error: unknown) => [`lost: ${error}`])
      const deliveries = workload.counts.streamDeliveries ?? 0
      if (deliveries !== progress.deliveries) progress = { deliveries, atMs: performance.now() }
      const mayArrive = violations.some((violation) => violation.startsWith('lost'))
      if (mayArrive && performance.now() - progress.atMs < silenceMs) continue
      for (const violation of violations) this.#checker.report('streams', '-', violation)
      return
    }
  }

  end(): void {
    clearInterval(this.#timer)
    this.#workload.end()
  }

  async #split(): Promise<void> {
    const ranges = (await new Ranges(this.#cluster.api).list()).filter(({ service }) => service === 'stream')
    if (ranges.length >= RANGES_MAX) return
    const at = Buffer.from(this.#workload.splitKey()).toString('hex')
    const range = ranges.find(({ start, end }) => (start ?? '') < at && (!end || at < end))
    if (range === undefined) return
    const response = await request(this.#cluster.api, `ranges/${range.id}/split`, { at })
    await response.body?.cancel()
    if (response.ok) this.#splits++
  }
}
