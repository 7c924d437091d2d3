/**
 * Chooses the member for a suspect that has lost a connection. In an ordered group, its key goes with it.
 *
 * - After a loss in isolation, it goes to the oldest connection, so that a worker that crashes on every job cannot use up its attempts.
 * - Once an older connection is lost too, it waits for a new one, where a loss counts. Otherwise it would crash every
 *   worker before its first attempt.
 * - So does one that keeps losing connections without being isolated. A new connection holds no incomplete batch.
 */

import type { GroupContext } from '../../groups/store/group-entries.ts'
import type { GroupMember, SharedGroupRecord } from '../../groups/store/group-record.ts'
import { hashKey } from '../../groups/store/rendezvous.ts'
import type { Failure } from '../../queue/store/failure-record.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { arm } from '../../timers/store/timers.ts'
import type { Pin } from './pin-record.ts'

/** How long a suspect waits for a new connection. None comes if the workers were scaled down. */
const WAIT_MS = 60_000
/** The wait in an ordered group, where the later entries of the key wait too, and could fill the queue. */
const ORDERED_WAIT_MS = 3_000
/** Further suspects are assigned like other entries, because the pins are part of the group's record. */
const PINS_MAX = 64

export function pinSuspect(
  txn: InboxTxn,
  { inbox, group }: GroupContext,
  sequence: number,
  key: string,
  { needsNewConnection, sentAtMs, failedAtMs }: Failure,
): void {
  const others = group.pins?.filter((pin) => pin.sequence !== sequence) ?? []
  if (others.length >= PINS_MAX) return
  const waitMs = group.handover === undefined ? WAIT_MS : ORDERED_WAIT_MS
  const [openedFromMs, dueMs] = needsNewConnection ? [sentAtMs, failedAtMs + waitMs] : [0, 0]
  group.pins = [...others, { sequence, keyHash: hashKey(key), openedFromMs, dueMs, connection: '' }]
  if (dueMs > 0) arm(txn, { dueMs, kind: 'handover', number: sequence, start: inbox.key })
  reviewKeys(group)
}

export function unpin(group: SharedGroupRecord, sequence: number): void {
  group.pins = group.pins?.filter((pin) => pin.sequence !== sequence) ?? []
  if (group.pins.length === 0) delete group.pins
}

/** Gives each pin a connected member if it can, and removes those that have ended. */
export function updatePins(txn: InboxTxn, { inbox, queue, group }: GroupContext, online: readonly GroupMember[]): void {
  if (group.pins === undefined) return
  group.pins = group.pins.filter((pin) => {
    const connection = (pinnedMember(pin, online) ?? oldestMember(online, pin.openedFromMs))?.connection ?? ''
    if (txn.nowMs >= pin.dueMs) pin.dueMs = 0
    const stays =
      (connection !== '' || pin.dueMs > 0) && txn.entry(inbox, queue.incarnation, pin.sequence) !== undefined
    if (!stays || connection !== pin.connection) reviewKeys(group)
    pin.connection = connection
    return stays
  })
  if (group.pins.length === 0) delete group.pins
}

export function pinOfKey({ pins }: SharedGroupRecord, keyHash: number): Pin | undefined {
  return pins?.find((pin) => pin.keyHash === keyHash)
}

export function pinnedMember(pin: Pin | undefined, online: readonly GroupMember[]): GroupMember | undefined {
  return pin && online.find(({ connection }) => connection === pin.connection)
}

function oldestMember(online: readonly GroupMember[], openedFromMs: number): GroupMember | undefined {
  const candidates = online.filter(({ openedAtMs = 0 }) => openedAtMs >= openedFromMs)
  return candidates.sort((a, b) => (a.openedAtMs ?? 0) - (b.openedAtMs ?? 0))[0]
}

export function reviewKeys({ handover }: SharedGroupRecord): void {
  if (handover !== undefined) handover.needsReview = handover.needsPlacement = true
}
