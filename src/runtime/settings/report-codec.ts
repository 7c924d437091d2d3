/**
 * A settings report is gossiped as gzipped JSON, cut into values of the maximum size. The checksum of gzip reveals a mix
 * of old and new chunks. Readers ignore fields and keys that they do not know.
 */
import { createHash } from 'node:crypto'
import { gunzipSync, gzipSync } from 'node:zlib'
import { VALUE_BYTES_MAX } from '../../cluster/overlay/core/options.ts'
import type { SettingsReport } from './report.ts'

/** An eighth of what a node may gossip. It holds about 5,000 tenants with random names. */
export const CHUNKS_MAX = 8
const JSON_BYTES_MAX = 4 * 2 ** 20

/** Returns the chunks of a report. One that is too large loses its named tenants, and then its lists and definitions. */
export function encodeReport(report: SettingsReport): Uint8Array[] {
  const whole = chunksOf(report)
  if (whole !== null) return whole
  const { values, defaults } = report
  const rest = { defaults, tenants: { default: report.tenants.default ?? {} }, tenantsDigest: tenantsDigestOf(report) }
  const fixed = Object.entries(values).filter(
    ([key, value]) => !Array.isArray(value) && !/^(streams|groups|connectors)\./.test(key),
  )
  return chunksOf({ values, ...rest }) ?? chunksOf({ values: Object.fromEntries(fixed), ...rest }) ?? []
}

export function tenantsDigestOf({ tenants, tenantsDigest }: SettingsReport): string {
  return tenantsDigest ?? createHash('sha256').update(JSON.stringify(tenants)).digest('hex').slice(0, 12)
}

/** Returns null if the concatenated chunks are incomplete or malformed. */
export function decodeReport(bytes: Uint8Array): SettingsReport | null {
  try {
    const report = JSON.parse(gunzipSync(bytes, { maxOutputLength: JSON_BYTES_MAX }).toString())
    const { values, defaults, tenants, tenantsDigest = '' } = report
    const isValid = typeof tenantsDigest === 'string' && [values, defaults, ...Object.values(tenants)].every(isValues)
    return isValid ? report : null
  } catch {
    return null
  }
}

function isValues(values: unknown): boolean {
  const isValue = (value: unknown): boolean =>
    Array.isArray(value) ? value.every((item) => typeof item === 'string') : value === null || typeof value !== 'object'
  return typeof values === 'object' && values !== null && Object.values(values).every(isValue)
}

function chunksOf(report: SettingsReport): Uint8Array[] | null {
  const json = Buffer.from(JSON.stringify(report))
  if (json.length > JSON_BYTES_MAX) return null
  const bytes = gzipSync(json)
  const length = Math.ceil(bytes.length / VALUE_BYTES_MAX)
  if (length > CHUNKS_MAX) return null
  return Array.from({ length }, (_, at) => bytes.subarray(at * VALUE_BYTES_MAX, (at + 1) * VALUE_BYTES_MAX))
}
