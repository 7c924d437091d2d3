import { readAudit } from '../../admin/audit/reader.ts'
import { AuditWriter } from '../../admin/audit/writer.ts'
import type { ApiRoute } from '../../api/index.ts'
import { auditRoutes } from '../../api/v1/audit.ts'
import type { AuditSink } from '../../rpc/access/audit.ts'
import { rateLimitedLogger } from '../../telemetry/rate-limited-logger.ts'
import type { StorageParts } from './parts.ts'

/** Maximum time that a read of the audit log, or a shutdown, waits for this node's pending entries to be stored. */
const FLUSH_MS_MAX = 500

export interface NodeAudit {
  record: AuditSink
  routes: ApiRoute[]
}

/** Opens the audit log and connects the gRPC services to it. The caller connects the HTTP API. */
export function openAudit({ config, cluster, ranges, services, clock, log, stops, budget }: StorageParts): NodeAudit {
  const { records } = ranges
  const { states } = services.parts
  const isDeleting = (tenant: string): boolean => states.of(tenant) === 'deleting'
  const writer = new AuditWriter({
    records,
    isDeleting,
    node: config.node.name,
    clock,
    log: rateLimitedLogger(log, clock),
  })
  states.onDeleted((tenant) => writer.forget(tenant))
  const record: AuditSink = (call) => writer.record(call)
  cluster.rpc.useAudit(record)
  const routes = auditRoutes(async (query) => {
    await writer.flushed(FLUSH_MS_MAX)
    return readAudit(records, query)
  })
  stops.push(() => writer.stop(Math.min(budget.msFor('records'), FLUSH_MS_MAX)))
  return { record, routes }
}
