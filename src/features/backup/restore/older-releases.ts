/**
 * Reduces what a restore writes to the formats whose feature gates are open. What must not be left out, for example
 * because that would grant access, is in a stage's `requiredGates` instead.
 */

import type { Gate } from '../../../cluster/feature-gates.ts'
import type { InboxKey, RestorePart } from '../../../inbox/index.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { isKeptClosed } from '../../../kv/meta/index.ts'
import type { BackupRecord } from '../format/index.ts'
import type { RestoreParts } from '../stage.ts'
import type { Outcome } from './report.ts'

/** The fields that a record loses while their gate is closed. A dead letter thus becomes an ordinary message. */
const GATED_FIELDS: readonly (readonly [Gate, (record: BackupRecord) => void])[] = [
  ['session-owners', (record) => record.type === 'session' && (record.ownsClientId = null)],
  ['session-providers', (record) => record.type === 'session' && (record.provider = null)],
  ['declared-groups', (record) => record.type === 'queued' && delete record.deadLetter],
  ['withdrawn-commands', (record) => 'message' in record && delete record.message?.withdrawEarlyMs],
]

export function removeGatedFields({ meta }: RestoreParts, records: readonly BackupRecord[]): void {
  for (const [gate, remove] of GATED_FIELDS) if (!meta.state.isOpen(gate)) records.forEach(remove)
}

/** Returns false if an upgrade keeps the gate closed. In a new cluster, it waits for the gate to open. */
export async function mayUse(meta: MetaSettings, gate: 'restore-barrier' | 'restore-lease'): Promise<boolean> {
  if (isKeptClosed(meta.state, gate)) return false
  await meta.requireGate(gate, 'Cannot restore yet')
  return true
}

export interface SharedOutcome {
  outcome: Outcome
  /** The number of the part's messages that the queue still had. */
  present?: number
}

/** Adds messages to the queue of a group or connector, with the newest command that all nodes know. */
export async function mergeIntoQueue(
  { inbox, meta }: RestoreParts,
  key: InboxKey,
  part: RestorePart,
): Promise<SharedOutcome> {
  if (!meta.state.isOpen('queue-admin')) return { outcome: await inbox.restore(key, { ...part, isFirst: false }) }
  return await inbox.merge(key, meta.state.isOpen('job-rules') ? { ...part, extension: { keepsPlaces: true } } : part)
}
