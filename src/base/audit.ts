import type { ApiCaller } from './api-access.ts'

/** An operator's HTTP or gRPC call that changed something, exported data, or tried to. It contains no secrets. */
export interface AuditedCall {
  /** Who made the API call, or null if authentication failed. */
  caller: ApiCaller | null
  address: string
  protocol: 'http' | 'grpc'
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
  /** True if the call fetches a further page of a download that has already started. */
  isContinuation?: boolean
}

/** Receives audited calls. It never throws or blocks. */
export type AuditSink = (call: AuditedCall) => void
