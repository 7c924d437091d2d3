import { isIP } from 'node:net'
import type { Static } from '@sinclair/typebox'
import type { Output } from '../../api/schema.ts'
import type { BanList } from '../../auth/bans/ban-list.ts'
import {
  BAN_LIMITS,
  type Ban,
  type BanKind,
  type BanSetter,
  type BanTarget,
  banKey,
  banName,
  decodeBan,
  encodeBan,
  isExpired,
} from '../../auth/bans/records.ts'
import { isRevocation } from '../../auth/bans/revocation-records.ts'
import { BrokerError } from '../../base/errors.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { RECORD_LIMITS, type RecordWrite } from '../../kv/records/index.ts'
import { type CountQuotas, countQuotaOf } from '../../tenant/count-quotas.ts'
import { banWarnings, type NetworkWarnings, type Warned, withWarnings } from '../typing-warnings.ts'
import type { BANS, TERMS } from './schemas.ts'

export type BanInfo = Ban & Warned

export type BanPage = Static<typeof BANS>

export interface BanQuery {
  /** The tenant whose bans to list, or null for the cluster-wide ones. */
  tenant: string | null
  kind?: BanKind | undefined
  after?: string | undefined
  limit: number
}

/** A client whose bans are looked up. */
export type BannedClient = Partial<Record<Exclude<BanKind, 'certificate'>, string>>

export type BanTerms = Output<typeof TERMS>

/**
 * Maximum number of expired bans that are deleted when a new ban is created. This many deletions fit in one write
 * batch, even with the longest names.
 */
const PRUNED_MAX = RECORD_LIMITS.batchMax / 2
/** Further bans that only the operator can add to a tenant's list, so that a tenant gains nothing by filling it. */
const OPERATOR_RESERVE = 1_000
/** Maximum compare-and-set attempts when a ban is changed concurrently. */
const TRIES_MAX = 20

/**
 * Creates, lists and deletes bans. Expired bans are hidden, and are deleted the next time a ban is created for the same
 * tenant.
 */
export class BanAdmin {
  readonly #records: RecordStore
  readonly #networkWarnings: NetworkWarnings
  readonly #bans: BanList
  readonly #clock: Clock
  readonly #quotas: CountQuotas | undefined

  constructor(
    records: RecordStore,
    bans: BanList,
    clock: Clock,
    networkWarnings: NetworkWarnings = () => [],
    quotas?: CountQuotas,
  ) {
    this.#quotas = quotas
    this.#records = records
    this.#networkWarnings = networkWarnings
    this.#bans = bans
    this.#clock = clock
  }

  /** Lists the bans that this node enforces. It reads the local replica, so it needs no quorum. */
  list({ tenant, kind, after, limit }: BanQuery): BanPage {
    const scope = { table: 'bans', tenant: tenant ?? '', prefix: kind && banName(kind, '') } as const
    const nowMs = this.#clock.now()
    const bans: Ban[] = []
    let next = after === undefined ? null : { tenant: scope.tenant, name: after }
    do {
      const page = this.#records.scan({ ...scope, after: next, limit: limit - bans.length })
      const stored = page.records.filter((record) => !isRevocation(record)).map(decodeBan)
      bans.push(...stored.filter((ban) => !isExpired(ban, nowMs)))
      next = page.next
    } while (next !== null && bans.length < limit)
    return { bans: bans.map((ban) => this.#infoOf(ban)), next: next?.name ?? null }
  }

  /** Returns the bans of one list that apply to a client id, a user or an IP address. */
  matching(tenant: string | null, { client, user, address = '' }: BannedClient): BanInfo[] {
    const host = address.replace(/^::ffff:(?=\d+\.)|%.*/i, '')
    const lengths = isIP(host) === 0 ? 0 : isIP(host) === 4 ? 33 : 129
    const ranges = Array.from({ length: lengths }, (_, length) => `${host}/${length}`)
    const names = [client && banName('client', client), user && banName('user', user)].filter((name) => !!name)
    const keys = [
      ...names.map((name) => ({ table: 'bans', tenant: tenant ?? '', name: name! }) as const),
      ...ranges.map((value) => banKey({ tenant, kind: 'address', value })),
    ]
    const bans = this.#records.getMany(keys).flatMap((record) => (record === null ? [] : decodeBan(record)))
    return bans.filter((ban) => !isExpired(ban, this.#clock.now())).map((ban) => this.#infoOf(ban))
  }

  /** Creates a ban, or replaces the reason and expiry of an existing one. */
  async set(
    target: BanTarget,
    { reason = '', seconds = null, replace = true }: BanTerms,
    by: BanSetter = 'operator',
  ): Promise<BanInfo> {
    const createdMs = Math.floor(this.#clock.now())
    const setter = target.tenant !== null && { setBy: by }
    const write = encodeBan({
      ...target,
      ...setter,
      reason,
      createdMs,
      expiresMs: seconds && createdMs + seconds * 1_000,
    })
    await this.#records.sync()
    const expired = this.#bans.expired(write.tenant).filter(({ name }) => name !== write.name)
    if ((await this.#write(write, by, expired.slice(0, PRUNED_MAX), replace)).isOverLimit) {
      const limit = `${this.#limitOf(write.tenant, by)} bans${by === 'tenant' ? ' (bansMax)' : ''}`
      const message = `Cannot add the ban: ${ownerOf(target)} already has ${limit}; delete some, or ban a range`
      throw new BrokerError('QUOTA_EXCEEDED', message)
    }
    return this.#infoOf(decodeBan(write))
  }

  /** Deletes a ban and returns it. Throws NOT_FOUND if there is none. */
  async remove(target: BanTarget, by: BanSetter = 'operator'): Promise<Ban> {
    const key = banKey(target)
    await this.#records.sync()
    const record = this.#records.get(key)
    const ban = record && decodeBan(record)
    if (ban === null || isExpired(ban, this.#clock.now())) {
      const message = `Cannot delete the ban: ${ownerOf(target)} has no ban of ${target.kind} ${JSON.stringify(target.value)}`
      throw new BrokerError('NOT_FOUND', message)
    }
    await this.#write({ ...key, value: null }, by)
    return ban
  }

  /** A tenant's write is a compare-and-set, so that it cannot undo a ban that the operator sets at the same time. */
  async #write(
    write: RecordWrite,
    by: BanSetter,
    pruned: readonly RecordWrite[] = [],
    mayReplace = true,
  ): ReturnType<RecordStore['write']> {
    const records = this.#records
    const options = {
      onConflict: 'skip',
      ...(write.value !== null && { countMax: this.#limitOf(write.tenant, by) }),
    } as const
    if (by === 'operator' && mayReplace) return records.write([write, ...pruned], options)
    const failure = `Cannot ${write.value === null ? 'delete' : 'replace'} the ban`
    const contended = () => new BrokerError('CONFLICT', `${failure}: too many concurrent changes; try again`)
    return compareAndSet(TRIES_MAX, contended, async () => {
      const record = records.get(write)
      const ban = record && decodeBan(record)
      if (ban !== null && !isExpired(ban, this.#clock.now())) {
        if (by === 'tenant' && ban.setBy === 'operator')
          throw new BrokerError('NOT_AUTHORIZED', `${failure}: the operator set it, so it needs a cluster-wide token`)
        if (!mayReplace) throw alreadyBanned(ban)
      }
      const result = await records.write([{ ...write, expected: record?.version ?? 0 }, ...pruned], options)
      if (!result.conflicts.includes(0)) return result
      await records.sync()
      return RETRY
    })
  }

  #limitOf(tenant: string, by: BanSetter): number {
    if (by === 'tenant') return countQuotaOf(this.#quotas, tenant, 'bansMax')
    return BAN_LIMITS.bansMax + (tenant !== '' ? OPERATOR_RESERVE : 0)
  }

  #infoOf(ban: Ban): BanInfo {
    return withWarnings(ban, ban.kind === 'address' ? this.#networkWarnings([ban.value]) : banWarnings(ban))
  }
}

function alreadyBanned({ kind, value, reason, expiresMs }: Ban): BrokerError {
  const end = expiresMs === null ? 'permanently' : `until ${new Date(expiresMs).toISOString()}`
  const why = reason && ` (${reason})`
  return new BrokerError('CONFLICT', `The ${kind} ${JSON.stringify(value)} is already banned ${end}${why}`)
}

function ownerOf({ tenant }: BanTarget): string {
  return tenant === null ? 'the cluster-wide list' : `tenant "${tenant}"`
}
