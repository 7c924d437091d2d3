/** Finds the tenants that are at a quota on stored messages. Nodes do the work only on request. */
import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { QueueClient } from '../../inbox/index.ts'
import type { RetainStats } from '../../retain/index.ts'
import type { StoredShare } from '../../rpc/generated/node.ts'
import type { BroadcastResult } from '../../rpc/index.ts'
import { limitOf, type Quotas, type SettingsSource } from '../../tenant/index.ts'
import { type FULL_QUOTAS, STORAGE_QUOTAS } from './schemas.ts'

type StorageQuota = (typeof STORAGE_QUOTAS)[number]

/** A quota refuses large messages before it is used up, so it counts as full from this part on. */
const FULL_PART = 0.9
/** A node reports its largest shares, and none below this part of a quota. */
const SHARE_PART_MIN = 0.01
const SHARES_MAX = 1_000
const LISTED_MAX = 20

export type FullQuota = Static<typeof FULL_QUOTAS>['quotas'][number] & { tenant: TenantId }

export interface ShareSources {
  quotas: Pick<Quotas, 'tracked'>
  settings: Pick<SettingsSource, 'of'>
  /** The retained messages in the ranges that this node leads. */
  retained(): ReadonlyMap<TenantId, RetainStats>
}

/** Returns what tenants use of their storage quotas in the ranges that this node leads, fullest first. */
export function localShares({ quotas, settings, retained }: ShareSources): StoredShare[] {
  const shares: StoredShare[] = []
  const add = (tenant: TenantId, name: StorageQuota, used: number): void => {
    const limit = limitOf(settings.of(tenant), name)
    // A limit of 0 turns retained messages off.
    if (limit > 0 && used >= SHARE_PART_MIN * limit) shares.push({ tenant, name, used, limit })
  }
  for (const { tenant, usedTotals } of quotas.tracked()) {
    for (const { name, own } of usedTotals) if (own > 0 && isStorageQuota(name)) add(tenant, name, own)
  }
  for (const [tenant, { topics, bytes }] of retained()) {
    add(tenant, 'retainTopics', topics)
    add(tenant, 'retainBytes', bytes)
  }
  return shares.sort(fullestFirst).slice(0, SHARES_MAX)
}

export interface FullQuotaParts {
  nodes: { storedShares(): Promise<BroadcastResult<readonly StoredShare[]>> }
  queues: Pick<QueueClient, 'list'>
}

/** Adds up the shares of all nodes, and returns the quotas that are full. */
export async function listFullQuotas({ nodes, queues }: FullQuotaParts): Promise<Static<typeof FULL_QUOTAS>> {
  const { answers, silent } = await nodes.storedShares()
  const sums = new Map<string, FullQuota>()
  for (const { tenant, name, used, limit } of answers.flatMap(({ answer }) => answer)) {
    if (!isStorageQuota(name)) continue
    const key = `${tenant}\0${name}`
    const sum = used + (sums.get(key)?.used ?? 0)
    sums.set(key, { tenant: tenant as TenantId, name, used: sum, limit, largestQueue: null })
  }
  const full = [...sums.values()].filter(({ used, limit }) => used >= FULL_PART * limit).sort(fullestFirst)
  const quotas = full.slice(0, LISTED_MAX)
  const addQueue = async (quota: FullQuota): Promise<void> => {
    if (quota.name === 'persistentSessionBytes') quota.largestQueue = await largestQueueOf(queues, quota.tenant)
  }
  await Promise.all(quotas.map(addQueue))
  return { quotas, more: full.length > quotas.length, silent }
}

async function largestQueueOf(queues: FullQuotaParts['queues'], tenant: TenantId): Promise<FullQuota['largestQueue']> {
  try {
    const [largest] = (await queues.list(tenant, { kind: null, sort: 'bytes', limit: 1 })).queues
    return largest === undefined ? null : { name: largest.name, bytes: largest.bytes }
  } catch (error) {
    if (error instanceof BrokerError) return null
    throw error
  }
}

function isStorageQuota(name: string): name is StorageQuota {
  return STORAGE_QUOTAS.some((each) => each === name)
}

function fullestFirst(a: StoredShare, b: StoredShare): number {
  return b.used / b.limit - a.used / a.limit
}
