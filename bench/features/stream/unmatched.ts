/** `streams unmatched`: a stream must not slow the publishes that it does not record. */
import { completeSpec, type Measured, type Spec } from '../../../src/loadgen/spec.ts'
import { LOCAL_BROKER, startBroker } from '../../harness/brokers/index.ts'
import { accounting, count, formatNumber, medianOf, table } from '../../harness/report.ts'
import { generate } from '../../harness/scenarios/run.ts'
import { createStream, verifyRecorded } from './api.ts'
import { FILTER, log, STREAM, verdict } from './load.ts'

export interface UnmatchedLoad {
  baseline: string
  rounds: number
  seconds: number
  set: string[]
}

const GOAL = 0.95

export async function measureUnmatched(load: UnmatchedLoad): Promise<string> {
  const rows: string[][] = []
  for (const qos of [0, 1] as const) {
    const spec = completeSpec('pairs', { qos, seconds: load.seconds })
    const before: Measured[] = []
    const now: Measured[] = []
    for (let round = 0; round < load.rounds; round++) {
      before.push(await runPairs(spec, load.set, load.baseline))
      now.push(await runPairs(spec, load.set))
    }
    const rate = (runs: Measured[]) => medianOf(runs.map((run) => run.receivedPerSecond))
    const cells = (runs: Measured[]) => [
      count(rate(runs)),
      formatNumber(medianOf(runs.map((run) => run.cpuMicrosPerMessage!))),
    ]
    rows.push([`QoS ${qos}, baseline`, ...cells(before)])
    rows.push([`QoS ${qos}, beside a stream`, ...cells(now), ...verdict(rate(now) / rate(before), '>=', GOAL)])
  }
  return table(['pairs', 'messages/s', 'broker CPU, us/message', 'ratio', 'goal'], rows)
}

/** Runs the build in `checkout` without a stream, or else this build with one. */
async function runPairs(spec: Spec, set: string[], checkout?: string): Promise<Measured> {
  const broker = await startBroker({ ...LOCAL_BROKER, name: 'flockmq', set, checkout })
  try {
    if (checkout === undefined) await createStream(broker.target, { name: STREAM, filters: [FILTER] })
    const measured = await generate(broker, spec, () => {})
    if (checkout === undefined) await verifyRecorded(broker.target, STREAM, 0)
    if (measured.lost + measured.duplicated + measured.outOfOrder > 0) throw new Error(accounting(measured))
    log(`QoS ${spec.qos}, ${checkout ?? 'this build'}: ${count(measured.receivedPerSecond)} messages/s`)
    return measured
  } finally {
    await broker.stop()
  }
}
