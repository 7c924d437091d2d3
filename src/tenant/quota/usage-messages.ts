/** The messages with which nodes exchange their tenants' quota usage. They travel as JSON. */
import type { TenantId } from '../../domain/ids.ts'
import type { Resource } from './resources.ts'

/**
 * One tenant's usage on a node: the amount held of each resource with a total quota, and the demand per second for each
 * with a rate quota.
 */
export type ResourceUsage = { readonly [resource in Resource]?: number }

/** Usage by tenant. An empty entry withdraws what was reported for that tenant. */
export type Report = { readonly [tenant: string]: ResourceUsage }

/** A message of a series, which is one full report and all changes after it. */
export interface NumberedUsage {
  series: string
  /** Counts the messages of the series from 0. */
  sequence: number
  /** False while further parts of the full report follow. */
  complete: boolean
  report: Report
}

/** Requests a new series. It names the one that has a gap, or is null if the requesting node has none. */
export interface ResendRequest {
  resend: string | null
}

/** Requests all usage that has not been reported yet, and asks whether a client is connected to the receiver. */
interface UsageQuery {
  query: string
  tenant: TenantId
  clientId: string | null
}

/** Follows the requested usage on the same link, so it cannot overtake it. */
export interface QueryResponse {
  response: string
  /** The user of the client's connection, or null if there is none. */
  user: string | null
}

export type UsageMessage = NumberedUsage | ResendRequest | UsageQuery | QueryResponse

/** Maximum tenants per message, which usually keeps it under 64 KiB. */
export const PART_TENANTS = 250

export function encodeUsageMessage(message: UsageMessage): Uint8Array {
  return Buffer.from(JSON.stringify(message))
}

/** Returns null if the message is malformed. */
export function decodeUsageMessage(bytes: Uint8Array): UsageMessage | null {
  try {
    const fields = JSON.parse(Buffer.from(bytes).toString()) as NumberedUsage &
      ResendRequest &
      UsageQuery &
      QueryResponse
    const { resend, query, tenant, clientId, response, user, series, sequence, complete, report } = fields
    if (isTextOrNull(resend)) return { resend }
    if (typeof query === 'string' && typeof tenant === 'string' && isTextOrNull(clientId))
      return { query, tenant, clientId }
    if (typeof response === 'string' && isTextOrNull(user)) return { response, user }
    if (!Object.values(report).every((usage) => Object.values(usage).every(Number.isFinite))) return null
    const isValid = typeof series === 'string' && Number.isSafeInteger(sequence) && typeof complete === 'boolean'
    return isValid ? { series, sequence, complete, report } : null
  } catch {
    return null
  }
}

function isTextOrNull(value: unknown): boolean {
  return value === null || typeof value === 'string'
}

/**
 * Sets a tenant's entry in a node's usage, or removes it if `usage` is empty.
 * @returns whether that changed anything
 */
export function updateUsage(tenants: Map<string, ResourceUsage>, tenant: string, usage: ResourceUsage): boolean {
  const names = Object.keys(usage) as Resource[]
  if (names.length === 0) return tenants.delete(tenant)
  const before = tenants.get(tenant) ?? {}
  if (Object.keys(before).length === names.length && names.every((name) => before[name] === usage[name])) return false
  tenants.set(tenant, usage)
  return true
}
