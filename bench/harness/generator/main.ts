/** The load generator process. It receives one spec over IPC, runs it, and replies with the results. */
import { randomBytes } from 'node:crypto'
import { cleanUp } from '../../../src/loadgen/cleanup.ts'
import { runConnect, runIdle } from '../../../src/loadgen/connects.ts'
import { type Context, nodeOptions, type Scenario } from '../../../src/loadgen/context.ts'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { Meter } from '../../../src/loadgen/meter.ts'
import { runPersistentOffline } from '../../../src/loadgen/offline.ts'
import { runRetained } from '../../../src/loadgen/retained.ts'
import {
  type Measured,
  onlineSessionScenarios,
  type Progress,
  type ScenarioName,
  type Spec,
  type Target,
} from '../../../src/loadgen/spec.ts'
import { runSteady } from '../../../src/loadgen/steady.ts'
import { runLong, runQueueFill } from './long.ts'
import { runOfflineAcks } from './offline-acks.ts'
import { runOfflineFanOut } from './offline-fan-out.ts'

export interface Order {
  spec: Spec
  target: Target
  /** The prefix that makes client ids and topics unique. Random by default. */
  run?: string
}

export type Report =
  { type: 'progress'; line: Progress } | { type: 'measured'; measured: Measured } | { type: 'failed'; reason: string }

const scenarios: Partial<Record<ScenarioName, Scenario>> = {
  'persistent-offline': runPersistentOffline,
  long: runLong,
  'queue-fill': runQueueFill,
  'offline-acks': runOfflineAcks,
  'offline-fan-out': runOfflineFanOut,
  retained: runRetained,
  connect: runConnect,
  idle: runIdle,
}

let finished = false

process.once('message', (order: Order) => {
  const fail = (error: unknown) =>
    finish({ type: 'failed', reason: error instanceof Error ? error.message : String(error) })
  setOnLost(fail)
  start(order).then((measured) => finish({ type: 'measured', measured }), fail)
})
process.once('disconnect', () => process.exit(1))

async function start({ spec, target, run }: Order): Promise<Measured> {
  const scenario = scenarios[spec.scenario] ?? runSteady
  const context: Context = {
    leftovers: { sessions: [], retained: [] },
    spec,
    target,
    meter: new Meter(target.pid, ...(target.others ?? []).map(({ pid }) => pid)),
    run: run ?? randomBytes(3).toString('hex'),
    report: (line) => send({ type: 'progress', line }),
  }
  const measured = await scenario(context)
  // The cleanup would take over the sessions of subscribers that are still connected.
  const remaining = onlineSessionScenarios.includes(spec.scenario)
    ? null
    : await cleanUp(nodeOptions(context), context.leftovers)
  if (remaining !== null) throw remaining.error
  return measured
}

/** Sends the final report, once. The parent then kills this process, because exiting here could lose the message. */
function finish(report: Report): void {
  if (finished) return
  finished = true
  send(report)
}

function send(report: Report): void {
  process.send?.(report)
}
