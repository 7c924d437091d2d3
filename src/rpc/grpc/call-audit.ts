import { BrokerError } from '../../base/errors.ts'
import type { ApiCaller } from '../access/api-access.ts'
import type { AuditedCall } from '../access/audit.ts'
import type { Method } from '../services/method.ts'
import { Refusal } from './call-status.ts'
import { status } from './library.ts'

/**
 * The request fields that the audit log records, because they identify what a call acts on. No other field is recorded.
 */
const TARGET_FIELDS = ['clientId', 'filter', 'topic', 'node', 'range']

export interface OperatorCall {
  method: Method
  /** The authenticated operator who made the call, or null if authentication failed. */
  caller: ApiCaller | null
  address: string
  /** The decoded request, or null if the call was refused before it was read. */
  request: object | null
}

/** Whether an operator's calls of the method belong in the audit log. */
export function isAudited({ audited, idempotent }: Method): boolean {
  return audited ?? !idempotent
}

/** Describes a call for the audit log. `error` is null if it succeeded. */
export function describeCall({ method, caller, address, request }: OperatorCall, error: unknown): AuditedCall {
  const { message, ...own } = (request ?? {}) as Record<string, unknown>
  const fields: Record<string, unknown> = { ...(message as object | undefined), ...own }
  const named = TARGET_FIELDS.filter((name) => typeof fields[name] === 'string' && fields[name] !== '')
  const tenant = method.tenantField === undefined ? null : own[method.tenantField]
  const code = codeOf(error)
  return {
    caller,
    address,
    protocol: 'grpc',
    operation: method.path.slice(1),
    tenant: typeof tenant === 'string' ? tenant : null,
    target: Object.fromEntries(named.map((name) => [name, fields[name] as string])),
    outcome: code === null ? 'ok' : caller === null || code === 'NOT_AUTHORIZED' ? 'refused' : 'failed',
    error: code,
  }
}

function codeOf(error: unknown): string | null {
  if (error === null) return null
  if (error instanceof Refusal) return status[error.code]
  return error instanceof BrokerError ? error.code : 'INTERNAL'
}
