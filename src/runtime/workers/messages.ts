/** The messages on the IPC channel between a node's main process and a worker. Both run the same build. */

import type { LogLevel } from '../../base/logging.ts'
import type { MetricLabels } from '../../base/metrics.ts'
import type { HealthReason } from '../../cluster/health.ts'
import type { Config } from '../../config/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { AcceptUpdate, Barrier, DrainOrder, RedirectControl, RedirectRequest } from '../../mqtt/index.ts'
import type { CertificatesInUse } from '../../mqtt/listener/certificate-reloader.ts'
import type { Vitals } from '../../rpc/generated/monitor.ts'
import type { NodeStats } from '../../telemetry/node-stats.ts'
import type { LogEntry } from '../../telemetry/recent-log.ts'

/** The barriers for a node's pending definitions, as its main process has determined them. */
export interface DefinitionBarriers {
  barriers: readonly Barrier[]
  /** The revision of the metadata that has the definitions which are no longer listed. */
  revision: number
}

/** The first message to a worker. The configuration is sent over IPC because it holds secrets. */
export interface WorkerStart {
  type: 'start'
  /** The worker's number, from 1. */
  index: number
  parent: NodeId
  /** Protects TLS session tickets if no cluster secret does. */
  ticketSecret: string
  version: string
  config: Config
  logLevel: LogLevel
  certificatesInUse?: CertificatesInUse | undefined
}

export type WorkerCommand =
  | { type: 'stop' }
  /** Comes with the handle of an accepted connection. `received` holds the bytes that were already read from it. */
  | { type: 'connection'; listener: string; received: Buffer | null }
  /** Lets the worker accept more connections itself. It may come with a handle of the listening socket. */
  | { type: 'credit'; listener: string; credit: number }
  | { type: 'recall'; listener: string }
  /** Comes with a handle of the listening socket, which the worker sends back. */
  | { type: 'duplicate'; listener: string }
  | { type: 'barriers'; update: DefinitionBarriers }
  | { type: 'log-level'; level: LogLevel }
  | { type: 'move'; request: RedirectRequest | null }
  | { type: 'drain'; drain: DrainOrder | null }
  /**
   * Asks the worker to report its readiness, connections and resource usage. `othersBytes` is the unreclaimable
   * memory of the node's other processes.
   */
  | { type: 'poll'; othersBytes: number }
  | ({ id: number } & WorkerRequest)

export type WorkerRequest =
  { type: 'metrics' } | { type: 'reload'; config: Config } | { type: 'catch-up'; revision: number }

export type WorkerMessage =
  | { type: 'damaged'; detail: string }
  /** The warnings and errors since the last such message. */
  | { type: 'logged'; entries: LogEntry[] }
  | { type: 'report'; report: WorkerReport }
  | { type: 'connections'; updates: AcceptUpdate[] }
  | { type: 'duplicate'; listener: string }
  | { type: 'response'; id: number; samples: MetricSample[] }

export interface WorkerReport {
  /** True once the worker has loaded the routes and the cluster's metadata, such as users and bans. */
  started: boolean
  /** The worker's own readiness, which can change at any time. */
  ready: boolean
  connections: number
  /** The notice of the worker's admission control, while it is overloaded. */
  overload: HealthReason[]
  /** Why the worker refuses all new connections for lack of memory, or null if it does not. */
  memoryRefusal: string | null
  moving: RedirectControl['progress']
  statistics: NodeStats
  usage: ProcessUsage
  cpuSeconds: number
  /** The resident set size, which includes mapped files. */
  residentBytes: number
}

export type ProcessUsage = Pick<Vitals, 'cpu' | 'memoryBytes' | 'received' | 'sent'>

export interface MetricSample {
  type: 'counter' | 'gauge' | 'histogram'
  name: string
  help: string
  labels: MetricLabels | undefined
  /** For a histogram, the sum of the observed values. */
  value: number
  buckets?: { bounds: readonly number[]; counts: readonly number[] }
}
