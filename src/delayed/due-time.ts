/** Converts the due times of delayed messages. A stored one is cluster time, or civil time plus `CIVIL_DUE`. */
import { asCivil, type CivilMs, civilNow, toCivil, toCluster, whenCivilSettled } from '../base/time/civil-time.ts'
import { type Clock, wallClock } from '../base/time/clock.ts'
import { TOLERANCE_MS } from '../cluster/time/cluster-clock.ts'
import type { DelayedMessage } from './contract.ts'
import type { ClaimCommand } from './store/codec.ts'
import type { TenantUpdate } from './store/coprocessor.ts'
import { CIVIL_DUE, dueMsOf, formatId, withDueMs } from './store/schema.ts'

/** Returns when a message is due. For one with a delay, a later outage postpones that. */
export function civilDueTime(clock: Clock, { dueMs }: Pick<DelayedMessage, 'dueMs'>): CivilMs {
  return dueMs < CIVIL_DUE ? toCivil(clock, dueMs) : asCivil(dueMs - CIVIL_DUE)
}

/** Returns the due time to store for a Unix time. */
export function storedDueMs(clock: Clock, at: CivilMs): number {
  // A time that has clearly passed means now, so the message does not overtake those that are already due.
  if (at < civilNow(clock) - 2 * TOLERANCE_MS) return 0
  return CIVIL_DUE + at
}

/** Returns the message as its id describes it, and as it must be stored in this cluster to be due at `at`. */
export function withDueTime<Message extends Pick<DelayedMessage, 'id' | 'dueMs'>>(
  clock: Clock,
  message: Message,
  at: CivilMs,
): { original: Message; moved: Message } {
  const id = Buffer.from(message.id, 'hex')
  const original = { ...message, dueMs: dueMsOf(id) }
  const isCivil = original.dueMs >= CIVIL_DUE
  if (civilDueTime(clock, original) === at) return { original, moved: original }
  const dueMs = isCivil ? CIVIL_DUE + at : toCluster(clock, at)
  return { original, moved: { ...message, id: formatId(withDueMs(id, dueMs)), dueMs } }
}

/** Returns the moment up to which civil due times have passed, or undefined while civil time is provisional. */
export function claimTime(clock: Clock): ClaimCommand['now'] {
  if (whenCivilSettled(clock) !== null) return undefined
  const clusterMs = Math.floor(clock.now())
  const civilMs = toCivil(clock, clusterMs)
  // Civil time may be slightly ahead of a correct wall clock, by which the message would then be early.
  const leadMs = civilMs - Math.floor(wallClock(clock).now())
  return { clusterMs, civilMs: Math.max(0, leadMs > 0 && leadMs <= TOLERANCE_MS ? civilMs - leadMs : civilMs) }
}

/** Returns a lower bound of a tenant's due times in cluster time. `now` is the result of {@link claimTime}. */
export function nextDueMs({ dueMs, civilDueMs }: TenantUpdate, now: ClaimCommand['now']): number {
  const clusterDueMs = dueMs ?? Number.POSITIVE_INFINITY
  if (civilDueMs === undefined || now === undefined) return clusterDueMs
  return Math.min(clusterDueMs, now.clusterMs + civilDueMs - now.civilMs)
}
