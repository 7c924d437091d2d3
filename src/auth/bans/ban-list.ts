import { formatRange, parseAddress, parseRange } from '../../base/net/ip-ranges.ts'
import type { Clock } from '../../base/time/clock.ts'
import {
  RECORD_LIMITS,
  type RecordKey,
  type RecordPosition,
  type RecordReader,
  type RecordWrite,
  type StoredRecord,
} from '../../kv/records/index.ts'
import { type BanKind, banName, canonicalFingerprint, decodeBan, isExpired } from './records.ts'
import { decodeRevocation, isRevocation, type Revocation } from './revocation-records.ts'
import { RevokedKeys } from './revoked-keys.ts'

/** The attributes of a client that are compared with the bans. */
export interface BanSubject {
  clientId: string
  /** The client's IP address. Empty if it connected over a unix socket. */
  address: string
  fingerprint: string | null
  /** The client's tenant and user. Null before authentication, in which case only the cluster-wide bans are checked. */
  identity: { tenant: string; user: string } | null
}

/**
 * Checks clients against the bans in this node's replica of the ban records. A tenant's bans are loaded into memory on
 * first use. A check costs one lookup for each kind of ban, and one for each CIDR prefix length that the address bans
 * use.
 */
export class BanList {
  /**
   * A counter that increases whenever a ban may have been added. A change tells the broker to check its open
   * connections again.
   */
  generation = 0
  readonly #records: RecordReader
  readonly #clock: Clock
  /** The loaded bans by tenant, with '' for the cluster-wide ones. A tenant without bans has no entry. */
  readonly #scopes = new Map<string, Scope>()
  /** False if the replica has no bans, so that a check reads nothing. */
  #hasBans = false
  readonly #waiting = new Set<() => void>()

  constructor(records: RecordReader, clock: Clock) {
    this.#records = records
    this.#clock = clock
    records.watch((changed) => this.#onChange(changed))
    this.#countBans()
  }

  /** True once this node can read its replica of the stored records, which include the bans. */
  get loaded(): boolean {
    return this.#records.loaded
  }

  /** Resolves when this node's replica of the ban records is loaded, or after `msMax` at the latest. */
  whenLoaded(msMax: number): Promise<void> {
    return new Promise((resolve) => {
      const done = () => {
        cancel()
        this.#waiting.delete(done)
        resolve()
      }
      const cancel = this.#clock.after(msMax, done)
      if (this.#records.loaded) done()
      else this.#waiting.add(done)
    })
  }

  /**
   * Returns the kind of ban that applies to the client. Returns null if the client is not banned, or if this node has
   * not loaded the ban records.
   */
  match(subject: BanSubject): BanKind | null {
    const { generation } = this
    const kind = this.#match(subject)
    // A read that meets a damaged ban replaces it, possibly by a ban that the read has already passed.
    return generation === this.generation ? kind : this.match(subject)
  }

  /** Returns the cluster's revocations, or null if there are none or this node has not loaded them. */
  revoked(): RevokedKeys | null {
    if (!this.#hasBans || !this.#records.loaded) return null
    const { generation } = this
    const revoked = this.#scope('')?.revoked ?? null
    return generation === this.generation ? revoked : this.revoked()
  }

  #match(subject: BanSubject): BanKind | null {
    if (!this.#hasBans || !this.#records.loaded) return null
    const nowMs = this.#clock.now()
    const clusterWide = this.#scope('')?.match(subject, nowMs) ?? null
    if (clusterWide !== null || subject.identity === null) return clusterWide
    return this.#scope(subject.identity.tenant)?.match(subject, nowMs) ?? null
  }

  /**
   * Returns the writes that delete a tenant's expired bans. Each write applies only if the ban has not changed
   * meanwhile. Pass '' as the tenant for the cluster-wide bans.
   */
  expired(tenant: string): RecordWrite[] {
    const nowMs = this.#clock.now()
    return [...(this.#scope(tenant)?.bans ?? [])]
      .filter(([, ban]) => isExpired(ban, nowMs))
      .map(([name, { version }]) => ({ table: 'bans', tenant, name, value: null, expected: version }))
  }

  #scope(tenant: string): Scope | null {
    const known = this.#scopes.get(tenant)
    if (known !== undefined) return known
    if (this.#records.count('bans', tenant) === 0) return null
    const { generation } = this
    const scope = new Scope()
    let after: RecordPosition | null = null
    do {
      const page = this.#records.scan({ table: 'bans', tenant, after, limit: RECORD_LIMITS.pageMax })
      for (const record of page.records) scope.add(record)
      after = page.next
    } while (after !== null)
    if (generation === this.generation) this.#scopes.set(tenant, scope)
    return scope
  }

  #onChange(changed: readonly RecordKey[] | null): void {
    const keys = changed?.filter(({ table }) => table === 'bans')
    if (keys?.length === 0) return
    this.generation++
    this.#countBans()
    if (keys === undefined || !this.#records.loaded) this.#scopes.clear()
    for (const key of keys ?? []) {
      const scope = this.#scopes.get(key.tenant)
      if (scope === undefined) continue
      const record = this.#records.get(key)
      if (record !== null) scope.add(record)
      else scope.delete(key.name)
      if (scope.bans.size === 0) this.#scopes.delete(key.tenant)
    }
    if (this.#records.loaded) for (const done of this.#waiting) done()
  }

  #countBans(): void {
    this.#hasBans = this.#records.loaded && this.#records.count('bans') > 0
  }
}

/** The bans of one tenant, or the cluster-wide ones. */
class Scope {
  /** The bans, keyed by the name of their stored record. */
  readonly bans = new Map<string, { expiresMs: number | null; version: number }>()
  /**
   * The CIDR prefix lengths that the address bans use. Lengths are never removed from these sets, because an unused one
   * costs only one extra lookup.
   */
  readonly #prefixes = { ipv4: new Set<number>(), ipv6: new Set<number>() }
  readonly #revocations = new Map<string, Revocation>()
  #revoked: RevokedKeys | null = null

  get revoked(): RevokedKeys | null {
    return this.#revocations.size === 0 ? null : (this.#revoked ??= new RevokedKeys(this.#revocations.values()))
  }

  delete(name: string): void {
    this.bans.delete(name)
    if (this.#revocations.delete(name)) this.#revoked = null
  }

  add(record: StoredRecord): void {
    if (isRevocation(record)) {
      this.#revocations.set(record.name, decodeRevocation(record))
      this.#revoked = null
    }
    const { kind, value, expiresMs } = decodeBan(record)
    this.bans.set(record.name, { expiresMs, version: record.version })
    const range = kind === 'address' ? parseRange(value) : null
    if (range !== null) this.#prefixes[range.address.kind()].add(range.prefix)
  }

  match({ clientId, address, fingerprint, identity }: BanSubject, nowMs: number): BanKind | null {
    if (this.#has('client', clientId, nowMs)) return 'client'
    if (identity !== null && this.#has('user', identity.user, nowMs)) return 'user'
    if (fingerprint !== null && this.#has('certificate', canonicalFingerprint(fingerprint), nowMs)) return 'certificate'
    if (fingerprint !== null && this.revoked?.hasFingerprint(fingerprint)) return 'certificate'
    const { ipv4, ipv6 } = this.#prefixes
    const parsed = ipv4.size + ipv6.size === 0 ? null : parseAddress(address)
    if (parsed === null) return null
    for (const prefix of this.#prefixes[parsed.kind()]) {
      if (this.#has('address', formatRange(parsed, prefix), nowMs)) return 'address'
    }
    return null
  }

  #has(kind: BanKind, value: string, nowMs: number): boolean {
    const ban = this.bans.get(banName(kind, value))
    return ban !== undefined && !isExpired(ban, nowMs)
  }
}
