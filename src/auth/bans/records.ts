/**
 * Bans in the record store. A record's tenant is the ban's tenant, or '' for a cluster-wide ban. Its name is
 * `KIND:VALUE` with the value in canonical form, and its value is a JSON object with the other fields.
 */
import { BrokerError } from '../../base/errors.ts'
import { formatRange, parseRange } from '../../base/net/ip-ranges.ts'
import type { RecordKey, RecordWrite, StoredRecord } from '../../kv/records/index.ts'
import { validateTenant } from '../identity.ts'

export const BAN_KINDS = ['client', 'user', 'address', 'certificate'] as const
export type BanKind = (typeof BAN_KINDS)[number]

export const BAN_SETTERS = ['operator', 'tenant'] as const
export type BanSetter = (typeof BAN_SETTERS)[number]

export const BAN_LIMITS = {
  /** Maximum bans of one tenant, and maximum cluster-wide bans. */
  bansMax: 10_000,
  /** Maximum UTF-8 length of a banned client id or user name. */
  valueBytesMax: 1_000,
  reasonCharsMax: 256,
  /** Maximum duration of a ban that expires: 100 years. */
  secondsMax: 100 * 365 * 86_400,
} as const

export interface BanTarget {
  /** The tenant whose clients the ban applies to, or null for all tenants. */
  tenant: string | null
  kind: BanKind
  /** A client id, a user name, an IP address or CIDR range, or the SHA-256 fingerprint of a certificate. */
  value: string
}

export interface Ban extends BanTarget {
  /** The reason for the ban, as a note for operators. Clients never see it. */
  reason: string
  /** When the ban was created, as Unix time in ms. */
  createdMs: number
  /** When the ban expires, as Unix time in ms. Null if it never does. */
  expiresMs: number | null
  /** Whose token set a tenant's ban. Absent if it was set before 0.6.0. */
  setBy?: BanSetter
}

type RecordPut = RecordWrite & { value: Uint8Array }

/**
 * Returns the storage key of a ban. Different spellings of the same banned value, such as an IP address, get the same
 * key. Throws INVALID_ARGUMENT if the tenant or value is invalid.
 */
export function banKey({ tenant, kind, value }: BanTarget): RecordKey {
  if (tenant !== null) validateTenant(tenant)
  return { table: 'bans', tenant: tenant ?? '', name: banName(kind, canonicalValue(kind, value)) }
}

/** Returns the name under which a ban is stored. `value`, such as an IP address, must already be in canonical form. */
export function banName(kind: BanKind, value: string): string {
  return `${kind}:${value}`
}

export function canonicalFingerprint(fingerprint: string): string {
  return fingerprint.replaceAll(':', '').toLowerCase()
}

/** Validates a ban and returns the storage write that saves it. Throws INVALID_ARGUMENT if the ban is invalid. */
export function encodeBan(ban: Ban): RecordPut {
  const { reason, createdMs, expiresMs, setBy } = ban
  const key = banKey(ban)
  if (typeof reason !== 'string' || [...reason].length > BAN_LIMITS.reasonCharsMax) {
    throw invalid(`the reason must be text of at most ${BAN_LIMITS.reasonCharsMax} characters`)
  }
  if (!isTime(createdMs) || (expiresMs !== null && !isTime(expiresMs))) {
    throw invalid('a time must be a whole number of ms since 1970')
  }
  if (setBy !== undefined && !BAN_SETTERS.includes(setBy)) throw invalid('"setBy" must be operator or tenant')
  return { ...key, value: Buffer.from(JSON.stringify({ reason, createdMs, expiresMs, setBy })) }
}

/** Parses a stored ban. Its fields are not validated: {@link checkBanRecord} does that. */
export function decodeBan({ tenant, name, value }: Pick<StoredRecord, 'tenant' | 'name' | 'value'>): Ban {
  const colon = name.indexOf(':')
  const target = { tenant: tenant || null, kind: name.slice(0, colon) as BanKind, value: name.slice(colon + 1) }
  try {
    const { reason, createdMs, expiresMs, setBy } = JSON.parse(Buffer.from(value).toString()) as Ban
    return { ...target, reason, createdMs, expiresMs, ...(setBy && { setBy }) }
  } catch (cause) {
    const message = `Cannot read the ban ${JSON.stringify(name)}: it is not a JSON object`
    throw new BrokerError('STORAGE_FAILED', message, { cause })
  }
}

/**
 * Validates a ban record from an outside source, such as a backup, and returns the storage write that saves it. Throws
 * if the API would never have created such a record.
 */
export function checkBanRecord(record: Pick<StoredRecord, 'tenant' | 'name' | 'value'>): RecordPut {
  const write = encodeBan(decodeBan(record))
  if (write.name === record.name) return write
  throw invalid(`its name must be written as ${JSON.stringify(write.name)}`)
}

export function isExpired({ expiresMs }: Pick<Ban, 'expiresMs'>, nowMs: number): boolean {
  return expiresMs !== null && expiresMs <= nowMs
}

function canonicalValue(kind: BanKind, value: string): string {
  const quoted = JSON.stringify(value.slice(0, 100))
  switch (kind) {
    case 'client':
    case 'user':
      if (value !== '' && Buffer.byteLength(value) <= BAN_LIMITS.valueBytesMax && !/[\0\p{Cs}]/u.test(value))
        return value
      throw invalid(`a client id or user name must be 1 to ${BAN_LIMITS.valueBytesMax} bytes of text, not ${quoted}`)
    case 'address': {
      const range = parseRange(value)
      if (range === null) throw invalid(`${quoted} is not an IP address or a range such as 10.0.0.0/8`)
      return formatRange(range.address, range.prefix)
    }
    case 'certificate':
      if (/^[\da-f]{64}$/.test(canonicalFingerprint(value))) return canonicalFingerprint(value)
      throw invalid(`${quoted} is not the SHA-256 fingerprint of a certificate (64 hexadecimal digits)`)
    default:
      throw invalid(`the kind must be one of ${BAN_KINDS.join(', ')}`)
  }
}

function isTime(timeMs: number): boolean {
  return Number.isSafeInteger(timeMs) && timeMs >= 0 && !Number.isNaN(new Date(timeMs).getTime())
}

function invalid(problem: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Invalid ban: ${problem}`)
}
