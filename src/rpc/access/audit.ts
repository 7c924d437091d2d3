import type { ApiCaller } from './api-access.ts'

/**
 * An API call (HTTP or gRPC) as the audit log records it. Calls are recorded if they change something or export data,
 * even if the attempt fails. The record contains no secrets.
 */
export interface AuditedCall {
  /** Who made the API call, or null if authentication failed. */
  caller: ApiCaller | null
  address: string
  /** `file` stands for a change by the node's configuration file, which has no address. */
  protocol: 'http' | 'grpc' | 'file'
  /** The HTTP method and route pattern, or the gRPC service and method. */
  operation: string
  /** The tenant that the call names, which may be invalid, or null for a cluster-wide operation. */
  tenant: string | null
  /** The parameters of the API call that identify the object it acts on. */
  target: Record<string, string>
  /** `refused` means that authentication or authorization failed. */
  outcome: 'ok' | 'refused' | 'failed'
  /** The error code, or null if the call succeeded. */
  error: string | null
  /**
   * True if the call fetches the second or a later page of a download. This lets the audit log record a download once
   * instead of once per page.
   */
  isContinuation?: boolean
}

/** Receives audited calls. It never throws or blocks. */
export type AuditSink = (call: AuditedCall) => void
