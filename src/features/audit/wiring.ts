import type { AuditSink } from '../../rpc/access/audit.ts'
import { rateLimitedLogger } from '../../telemetry/rate-limited-logger.ts'
import type { StorageParts } from '../node-parts.ts'
import { readAudit } from './reader.ts'
import { auditRoutes } from './routes.ts'
import { AuditWriter } from './writer.ts'

/** Maximum time that a read of the audit log, or a shutdown, waits for this node's pending entries to be stored. */
const FLUSH_MS_MAX = 500

export interface NodeAudit {
  record: AuditSink
  /** Waits briefly until this node's pending entries are stored. */
  flushed(): Promise<unknown>
}

/** Opens the audit log and connects the gRPC services to it. The caller connects the HTTP API. */
export function openAudit({ config, cluster, ranges, dataPlane, clock, log, stops, budget }: StorageParts): NodeAudit {
  const { records } = ranges
  const { states } = dataPlane.parts
  const isDeleting = (tenant: string): boolean => states.of(tenant) === 'deleting'
  const writer = new AuditWriter({
    records,
    isDeleting,
    memory: cluster.callerMemory,
    node: config.node.name,
    clock,
    log: rateLimitedLogger(log, clock),
  })
  states.onDeleted((tenant) => writer.forget(tenant))
  const record: AuditSink = (call) => writer.record(call)
  cluster.rpc.useAudit(record)
  stops.push(() => writer.stop(Math.min(budget.msFor('records'), FLUSH_MS_MAX)))
  return { record, flushed: () => writer.flushed(FLUSH_MS_MAX) }
}

export function wireAudit({ ranges, audit }: StorageParts & { audit: NodeAudit }) {
  return auditRoutes(async (query) => {
    await audit.flushed()
    return readAudit(ranges.records, query)
  })
}
