/**
 * The jobs that have used up their attempts during a pause between dead letters (since 0.7.0). Such a job
 * *steps aside*: it stays in the returned list, with its key in an ordered group, and other jobs pass it.
 *
 *     waiting ── a job succeeds ──► released ─┬─ fails after the pause ──► dead letter, and a new pause
 *        └────── a member is idle ─► probing ─┴─ fails during the pause ─► waiting
 *
 * If all jobs or keys have stepped aside, only one of them can show that an outage has ended. A member that has been idle
 * for a while therefore causes a *probe*. The jobs take turns, and each partition has one probe at a time.
 */

import { capacityOf, type GroupContext, orderingKeyIn } from '../../groups/store/group-entries.ts'
import type { GroupMember, SharedGroupRecord } from '../../groups/store/group-record.ts'
import { hashKey } from '../../groups/store/rendezvous.ts'
import { failureOf } from '../../queue/store/queue-entry-codec.ts'
import type { AsideJob } from '../../store/extensions.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { arm, PROBE_TIMER } from '../../timers/store/timers.ts'
import { pinSuspect, reviewKeys, unpin } from './suspect-pins.ts'

/** Further jobs stay first in line, because the list is part of the group's record. */
const ASIDE_MAX = 256
/** The idle time before a probe. A worker that has just connected runs the jobs of other partitions meanwhile. */
const PROBE_AFTER_MS = 5_000

const cachedKeys = new WeakMap<readonly AsideJob[], ReadonlySet<number>>()

/** Puts a returned job behind those that have already stepped aside. Returns false if there are too many. */
export function stepAside({ group }: GroupContext, sequence: number, key: string): boolean {
  const others = group.aside?.filter((job) => job.sequence !== sequence) ?? []
  if (others.length >= ASIDE_MAX) return false
  unpin(group, sequence)
  setAside(group, [...others, { sequence, keyHash: hashKey(key) }])
  return true
}

/**
 * Lets jobs run again after a success: one at a time, or one for each idle member. If they are bad, only the first becomes
 * a dead letter, so releasing more would disturb the busy members in vain.
 */
export function releaseAfterSuccess(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  const idle = online.filter(({ assigned }) => assigned === 0).length
  const released = opened.group.aside?.filter(({ isReleased }) => isReleased).length ?? 0
  releaseAside(txn, opened, Math.max(0, Math.max(1, idle) - released))
}

/** Releases the first waiting jobs. As after any lost connection, the oldest connection gets them: it has recovered. */
export function releaseAside(txn: InboxTxn, opened: GroupContext, count = ASIDE_MAX): void {
  const { inbox, queue, group } = opened
  const jobs = group.aside?.filter(isWaiting).slice(0, count) ?? []
  if (jobs.length === 0) return
  const failedAtMs = Math.floor(txn.nowMs)
  for (const { sequence } of jobs) {
    const value = txn.entry(inbox, queue.incarnation, sequence)
    const failure = value && failureOf(value)
    if (failure?.reason !== 'connection-lost') continue
    pinSuspect(txn, opened, sequence, orderingKeyIn(group, value!), { ...failure, failedAtMs })
  }
  setAside(
    group,
    group.aside!.map((job) => (jobs.includes(job) ? { isReleased: true, ...job } : job)),
  )
}

export function awaitsSuccess({ aside }: SharedGroupRecord): boolean {
  return aside?.some(isWaiting) === true
}

export function isAside({ aside }: SharedGroupRecord, sequence: number): boolean {
  return aside?.some((job) => job.sequence === sequence && isWaiting(job)) === true
}

/** Two of the jobs can have the same key after a change of the group's order. That key runs if either of them may. */
export function isKeyAside({ aside }: SharedGroupRecord, keyHash: number): boolean {
  if (aside === undefined) return false
  if (!cachedKeys.has(aside)) {
    const keys = new Set(aside.map((job) => job.keyHash))
    for (const job of aside) if (!isWaiting(job)) keys.delete(job.keyHash)
    cachedKeys.set(aside, keys)
  }
  return cachedKeys.get(aside)!.has(keyHash)
}

/** Forgets the jobs that have left the queue. */
export function pruneAside(txn: InboxTxn, { inbox, queue, group }: GroupContext): void {
  if (group.aside === undefined) return
  const kept = group.aside.filter(({ sequence }) => txn.entry(inbox, queue.incarnation, sequence) !== undefined)
  if (kept.length < group.aside.length) setAside(group, kept)
}

/** Starts or cancels the wait for a probe. Call it after the members have been assigned all that they can take. */
export function scheduleProbe(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  const { inbox, group } = opened
  const { extension } = group
  if (extension === undefined) return
  if (nextProbe(opened, online) === undefined) {
    if (extension.probeAtMs !== undefined) delete extension.probeAtMs
  } else if (extension.probeAtMs === undefined) {
    extension.probeAtMs = Math.ceil(txn.nowMs) + PROBE_AFTER_MS
    arm(txn, { dueMs: extension.probeAtMs, kind: 'handover', number: PROBE_TIMER, start: inbox.key })
  }
}

/** Handles the timer of {@link scheduleProbe}. Returns false if it was cancelled. */
export function beginProbe(opened: GroupContext, online: readonly GroupMember[], dueMs: number): boolean {
  const { group } = opened
  if (group.extension?.probeAtMs !== dueMs) return false
  delete group.extension.probeAtMs
  const next = nextProbe(opened, online)
  setAside(group, group.aside?.map((job) => (job === next ? { isProbe: true, ...job } : job)) ?? [])
  return true
}

function nextProbe(opened: GroupContext, online: readonly GroupMember[]): AsideJob | undefined {
  const { aside } = opened.group
  if (aside === undefined || aside.some(({ isProbe }) => isProbe)) return undefined
  const hasIdle = online.some((member) => member.assigned === 0 && capacityOf(opened, member, online.length) > 0)
  return hasIdle ? aside.find(isWaiting) : undefined
}

function isWaiting({ isProbe, isReleased }: AsideJob): boolean {
  return !isProbe && !isReleased
}

function setAside(group: SharedGroupRecord, jobs: readonly AsideJob[]): void {
  if (jobs.length === 0) delete group.aside
  else {
    group.aside = jobs
    group.extension ??= {}
  }
  reviewKeys(group)
}
