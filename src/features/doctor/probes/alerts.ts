/** Connects the alert rules to a running node's metrics. */
import type { MetricSource } from '../../../base/metrics.ts'
import { civilClock } from '../../../base/time/civil-time.ts'
import { within } from '../../../base/time/clock.ts'
import type { Notice } from '../../../rpc/generated/doctor.ts'
import { EventLoopDelay } from '../../../telemetry/event-loop-delay.ts'
import { MetricReader } from '../../../telemetry/metric-reader.ts'
import type { NodeParts } from '../../node-parts.ts'
import { AlertCheck } from '../alerts/check.ts'
import { warning } from '../report.ts'

/** It is shorter than the time limit of a node's response to `flockmq doctor`. */
const CHECK_MS_MAX = 12_000
const TOO_SLOW =
  'The metrics were not read in time, so queues, connectors and quotas were not checked: check the load, and try again'

export function openAlerts(
  { dataPlane, clock, log }: NodeParts,
  metrics: readonly MetricSource[],
): { notices(): Promise<Notice[]> } {
  // Reading a delay monitor resets it, so the one of /metrics cannot be shared.
  const delay = new EventLoopDelay()
  const check = new AlertCheck({
    read: (sink) => new MetricReader([delay, ...metrics], log, dataPlane.parts.scheduler).read(sink),
    clock: civilClock(clock),
  })
  const notices = async () => {
    delay.start()
    return (
      (await within(clock, CHECK_MS_MAX, check.notices()).finally(() => delay.stop())) ?? [warning('metrics', TOO_SLOW)]
    )
  }
  return { notices }
}
