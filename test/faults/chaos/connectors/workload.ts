import { setTimeout as delay } from 'node:timers/promises'
import { createConnector } from '../../../../bench/features/connectors/api.ts'
import { freePorts } from '../../../support/free-ports.ts'
import type { History } from '../../durability/checker.ts'
import type { Cluster } from '../cluster.ts'
import { HttpTarget } from './http-target.ts'
import { KafkaTarget } from './kafka-target.ts'
import { MosquittoTarget } from './mosquitto-target.ts'
import { describeOutage, type Outage } from './outages.ts'
import { PostgresTarget } from './postgres-target.ts'
import { DeliveryRecorder } from './recorder.ts'
import type { Target, TargetType } from './target.ts'

const FILTER = 't/#'
/** The timeout is shorter than many outages, so that connectors also abandon batches that the other side may still store. */
const OPTIONS = { partitions: 3, timeoutMs: 3_000, retry: { delayMsMin: 100, delayMsMax: 1_000 } }
/** A connector has this long to continue on another node, in addition to the silence that subscribers are allowed. */
const TAKEOVER_MS = 15_000
const POLL_MS = 200

/** The connectors of a run, each of which sends all the publishers' messages to its own target. */
export class ConnectorWorkload {
  readonly #history: History
  readonly #log: (line: string) => void
  readonly #targets: Target[] = []
  readonly #recorders = new Map<Target, DeliveryRecorder>()
  /** Outages by kind. */
  readonly outages: Record<string, number> = {}

  constructor(history: History, log: (line: string) => void) {
    this.#history = history
    this.#log = log
  }

  /** The messages delivered and the duplicates, by connector. */
  get counts(): Record<string, number> {
    return Object.fromEntries(
      [...this.#recorders].flatMap(([{ type }, { delivered, duplicates }]) => [
        [`${type}Delivered`, delivered],
        [`${type}Duplicates`, duplicates],
      ]),
    )
  }

  /** Starts the targets and creates their connectors. */
  async start(cluster: Cluster, types: readonly TargetType[]): Promise<void> {
    const [httpPort, mqttPort, ...ports] = await freePorts(8)
    const create: Record<TargetType, () => Target> = {
      http: () => new HttpTarget(cluster.outsideHost, httpPort!),
      mqtt: () => new MosquittoTarget(cluster.outsideHost, mqttPort!),
      kafka: () => new KafkaTarget(cluster.outsideHost, ports.slice(0, 4)),
      postgres: () => new PostgresTarget(cluster.outsideHost, ports.slice(4)),
    }
    for (const type of new Set(types)) {
      const target = create[type]()
      this.#targets.push(target)
      await target.start()
      await createConnector(cluster.api, type, { ...target.definition(FILTER), ...OPTIONS })
      await target.prepare?.()
      const session = { name: `connector:${type}`, filter: FILTER, sinceMs: performance.now() }
      this.#recorders.set(target, new DeliveryRecorder(this.#history, session, target.isExactlyOnce))
    }
  }

  /** Injects the outages of a round, and resolves when all targets are back. A target that is slow to start delays its next outage. */
  async perform(outages: readonly Outage[]): Promise<void> {
    const beganMs = performance.now()
    const until = (atMs: number) => delay(Math.max(0, beganMs + atMs - performance.now()))
    const announcements = outages.map(async (outage) => {
      await until(outage.atMs)
      this.#log(describeOutage(outage))
      const name = `${outage.kind} targets`
      this.outages[name] = (this.outages[name] ?? 0) + 1
    })
    const injections = this.#targets.map(async (target) => {
      for (const { kind, atMs, forMs } of outages) {
        await until(atMs)
        await (kind === 'hang' ? target.hang() : target.stop())
        await until(atMs + forMs)
        await (kind === 'hang' ? target.resume() : target.start())
      }
    })
    await Promise.all([...announcements, ...injections])
  }

  /** Records what the targets have received, and waits for the missing messages as long as new ones arrive. */
  async drain(silenceMs: number): Promise<void> {
    const drains = [...this.#recorders].map(async ([target, recorder]) => {
      for (let progressMs = performance.now(); ; await delay(POLL_MS)) {
        const before = recorder.delivered
        recorder.record(await target.take(), performance.now())
        if (recorder.delivered > before) progressMs = performance.now()
        const missing = recorder.missing.length
        if (missing === 0) return
        if (performance.now() - progressMs > silenceMs + TAKEOVER_MS) {
          return this.#log(`${missing} messages are missing at the ${target.type} target`)
        }
      }
    })
    await Promise.all(drains)
  }

  async end(): Promise<void> {
    await Promise.all(this.#targets.map((target) => target.close()))
  }
}
