import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Health } from '../../cluster/health.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import { httpEnvironment } from '../../process/http-environment.ts'
import { EventLoopDelay } from '../../telemetry/event-loop-delay.ts'
import { InfluxPush } from '../../telemetry/influx.ts'
import { MetricReader } from '../../telemetry/metric-reader.ts'
import { SysPublisher } from '../../telemetry/sys-publisher.ts'

export interface MetricsParts extends NodeParts {
  health(): Health
  /** The metric sources of /metrics. */
  sources: readonly MetricSource[]
}

/** Starts publishing to `$SYS` and InfluxDB. Returns the source of the node-level metrics. */
export function startMetrics(parts: MetricsParts): MetricSource {
  const { config, cluster, dataPlane, clock, log } = parts
  const { version } = parts.context
  const { router, hlc } = dataPlane.parts
  const sys = new SysPublisher({
    options: config.mqtt.sys,
    version,
    nodes: parts.nodeClient,
    router,
    hlc,
    clock,
    log,
    members: cluster.members,
  })
  sys.start()
  parts.stops.push(() => sys.stop())
  const own = { collect: (sink: MetricSink) => collectNode(sink, version, parts.health()) }
  const influx = startInflux(parts, own)
  return {
    collect: (sink) => {
      own.collect(sink)
      influx?.collect(sink)
    },
  }
}

function startInflux(parts: MetricsParts, own: MetricSource): MetricSource | null {
  const { config, clock, log } = parts
  const { url, ...options } = config.metrics.influx
  if (url === null) return null
  // The InfluxDB exporter needs its own event loop delay monitor, because each read of a monitor covers the time since
  // the previous read.
  const delay = new EventLoopDelay()
  delay.start()
  parts.stops.push(() => delay.stop())
  const reader = new MetricReader([delay, own, ...parts.sources], log, parts.dataPlane.parts.scheduler)
  const push = new InfluxPush({
    options: { url, ...options },
    node: config.node.name,
    reader,
    clock,
    log,
    http: httpEnvironment(),
  })
  push.start()
  parts.stops.push(() => push.stop())
  return push
}

function collectNode(sink: MetricSink, version: string, { ready, degraded, draining }: Health): void {
  sink.gauge('flockmq_node_info', 'Always 1. The label holds the FlockMQ version that this node runs.', 1, { version })
  sink.gauge('flockmq_node_ready', '1 while /readyz reports this node as ready.', ready ? 1 : 0)
  sink.gauge('flockmq_node_degraded', '1 while /readyz reports this node as ready but degraded.', degraded ? 1 : 0)
  sink.gauge('flockmq_node_draining', '1 while this node is drained or stopping.', draining ? 1 : 0)
}
