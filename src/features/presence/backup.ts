/** The rules for presence states in a backup. A backup holds no connections, so it can never prove that a client is online. */

import { civilNow, civilOfTimestamp } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import { type Message, NO_EXPIRY } from '../../domain/message.ts'
import {
  encodePresence,
  isPresenceTopic,
  type PresenceState,
  presenceStateOf,
  presenceTopic,
  withCurrentTopic,
} from '../../domain/presence.ts'
import { isPresenceClient } from '../../tenant/index.ts'
import type { BackupRecord, RetainedRecord } from '../backup/format/index.ts'
import type { BackupStage, RestoreStep } from '../backup/stage.ts'

const EXPIRY_SECONDS_MAX = 0xffff_ffff

/** Presence states are retained messages, so the stage has only hooks. It comes before sessions and retained messages. */
export const PRESENCE_BACKUP: BackupStage = {
  name: 'presence',
  order: 60,
  onExport(record, clock) {
    if (record.type !== 'retained') return record
    const message = forBackup(record.message, clock)
    return message === record.message ? record : { ...record, message }
  },
  // The timestamp of a state is also its version, which its payload repeats.
  onTimeShift(shifted, record) {
    const isStored = record.type === 'retained' || record.type === 'queued'
    const state = isStored && record.message !== null ? presenceStateOf(record.message) : null
    return state === null ? shifted : { ...shifted, payload: encodePresence({ ...state, version: shifted.timestamp }) }
  },
  passOn: restorePresence,
}

/** Returns a retained message as a backup stores it: a client that is online was last seen now. */
function forBackup(stored: Message, clock: Clock): Message {
  const message = withCurrentTopic(stored)
  const state = stateOf(message)
  return state?.online ? offlineAt(message, state, civilNow(clock)) : message
}

/**
 * Restores the presence states among the records, and returns the other records. A state is written only if its client
 * has none, so it is never a conflict, and `replace` does not apply. Queued states are left out: they would reach their
 * subscriber after newer ones.
 */
async function restorePresence({ parts, records, options, report }: RestoreStep): Promise<BackupRecord[]> {
  const { retain, settings, clock } = parts
  const others: BackupRecord[] = []
  const states: RetainedRecord[] = []
  const nowMs = clock.now()
  // While presence is off, the other messages on these topics are ordinary ones.
  const belongsToPresence = ({ tenant, message }: RetainedRecord) =>
    isPresenceTopic(message.topic) && (settings.of(tenant).presence || presenceStateOf(message) !== null)
  for (const record of records) {
    if (record.type === 'queued' && record.message !== null && stateOf(withCurrentTopic(record.message)) !== null) {
      report.leaveOut(record, 'presence states in queues are out of date; subscribe again to get the current ones')
    } else if (record.type === 'retained' && belongsToPresence(record)) {
      const { presenceRetentionSeconds, presenceClientIds } = settings.of(record.tenant)
      const message = forRestore(withCurrentTopic(record.message), presenceRetentionSeconds, clock)
      if (message === null) report.leaveOut(record, 'the topic is reserved for presence states')
      else if (!isPresenceClient(presenceClientIds, stateOf(message)!.clientId))
        report.leaveOut(record, 'the setting presenceClientIds excludes its client')
      else if (hlcToMs(message.timestamp) + message.expirySeconds * 1000 <= nowMs) report.add(record, 'expired')
      // Versions follow the cluster's clock, so the client's next state would have a lower one.
      else if (hlcToMs(message.timestamp) > nowMs) report.leaveOut(record, "it is newer than this cluster's clock")
      else states.push({ ...record, message })
    } else others.push(record)
  }
  const outcomes = await (options.dryRun ? retain.preview(states) : retain.restore(states, false))
  for (const [at, record] of states.entries())
    report.add(record, outcomes[at] === 'skipped' ? 'present' : outcomes[at]!)
  return others
}

/**
 * Returns an offline state with an expiry, or null if the message is no state. The retention counts from when the client
 * was last seen. A state therefore cannot return after a later one of its client has expired.
 */
function forRestore(message: Message, retentionSeconds: number, clock: Clock): Message | null {
  const state = stateOf(message)
  if (state === null) return null
  const offline = state.online ? offlineAt(message, state, state.timeMs) : message
  if (offline.expirySeconds !== NO_EXPIRY) return offline
  // A message's expiry counts from its timestamp, which is when the client came online.
  const onlineSeconds = Math.max(0, Math.floor((state.timeMs - civilOfTimestamp(clock, offline.timestamp)) / 1000))
  return { ...offline, expirySeconds: Math.min(onlineSeconds + retentionSeconds, EXPIRY_SECONDS_MAX) }
}

/** The new version is the lowest possible, so that every real change after `state` wins. */
function offlineAt(message: Message, state: PresenceState, timeMs: number): Message {
  const version = state.version + 1
  const payload = encodePresence({ ...state, online: false, version, timeMs, reason: 'restored' })
  return { ...message, payload, timestamp: version }
}

function stateOf(message: Message): PresenceState | null {
  const state = presenceStateOf(message)
  return state !== null && state.version >= 0 && presenceTopic(state.clientId) === message.topic ? state : null
}
