import type { Batch, Engine } from '../../engine/engine.ts'
import { rowsOf } from '../../engine/scan.ts'
import type { Entry } from '../../raft/index.ts'
import type { KeySpaceName, ReplicaDescriptor } from '../../range/coprocessor.ts'
import { decodeEntry, encodeEntry } from '../../range/entry.ts'
import {
  appliedKey,
  configKey,
  decodeApplied,
  decodeDescriptor,
  descriptorKey,
  encodeDescriptor,
  mergeKey,
  recordOf,
  uninitializedKey,
} from '../../range/schema.ts'
import { findMarker } from '../../snapshot/index.ts'
import { storedConfig } from '../lifecycle/bootstrap.ts'
import { encodeConfig, encodeLogEntry, encodeState, entryKey, stateKey } from '../replica/raft-schema.ts'
import { RangeLog } from '../replica/range-log.ts'

/**
 * When a range is recovered from one surviving replica, its Raft term, next replica id and configuration version are
 * raised by this number. The lost replicas may have been ahead of the survivor. The jump ensures that their messages
 * never look newer than the recovered state.
 */
const SKIPPED = 1_000

/** The plan for recovering one range from its local replica. */
export interface Recovery {
  range: string
  service: KeySpaceName
  /** The local replica's role before recovery. */
  role: ReplicaDescriptor['role'] | null
  /** The other stores that hold replicas of the range. The recovery removes them from the range's Raft group. */
  others: readonly string[]
  applied: number
  commit: number
  /** The last local log index. The best replica to recover from has the highest `lastTerm`, then the highest `last`. */
  last: number
  lastTerm: number
  /** The number of unapplied Raft configuration changes that the recovery discards. */
  changes: number
  /** The reason why the range cannot be recovered from this store's replica, or null if it can. */
  refused: string | null
  /** Whether the local replica is already the range's only one, so that no recovery is needed. */
  alone: boolean
}

/** A command that tells a key space's state machine that its range was recovered, and may have lost committed entries. */
export interface RecoveryNotice {
  service: KeySpaceName
  /** The version of the state machine, and the encoded batch of that one command. */
  logic: number
  batch: Uint8Array
}

/** Returns a recovery plan for every range on this store. The caller must have exclusive use of the storage engine. */
export function planRecovery(engine: Engine, store: string): Recovery[] {
  const found: Recovery[] = []
  for (const { key } of rowsOf(engine.cursor('meta', {}))) {
    const keySpace = Buffer.from(key.subarray(0, Math.max(0, key.indexOf(0)))).toString() as KeySpaceName
    const { kind, range } = recordOf(key, keySpace)
    if (kind === 'd' || kind === 'n') found.push(planOf(engine, store, keySpace, range))
  }
  // Remove duplicates, so that each range is listed once. A replica that was cleared to receive a snapshot can be found
  // twice on disk: once as initialized and once as uninitialized.
  return found.filter(({ range }, at) => found.findIndex((other) => other.range === range) === at)
}

/**
 * Recovers a range that has lost its quorum: returns the writes that make the local replica its only voter. Committed
 * entries that this replica lacks are lost. Its log is kept, but unapplied configuration changes become empty entries,
 * because they would add the lost replicas again. The key space's notice, if it has one, is added to the log.
 */
export function recoveryWrites(
  engine: Engine,
  store: string,
  { range, service }: Recovery,
  notices: readonly RecoveryNotice[] = [],
): Batch['writes'] {
  const descriptor = decodeDescriptor(engine.get('meta', descriptorKey(service, range))!)
  const { version, confVersion } = descriptor.epoch
  const { replica } = descriptor.replicas.find((each) => each.store === store)!
  const { next } = storedConfig(engine, descriptor)
  const log = RangeLog.open(engine, range)!
  const { term, commit } = log.hardState
  const applied = decodeApplied(engine.get('meta', appliedKey(service, range))!).index
  const config = { voters: [replica], outgoing: [], learners: [], learnersNext: [], autoLeave: false }
  const alone = {
    ...descriptor,
    epoch: { version, confVersion: confVersion + SKIPPED },
    replicas: [{ store, replica, role: 'voter' as const }],
  }
  const compacted = { index: log.firstIndex() - 1, term: log.term(log.firstIndex() - 1)! }
  const hardState = { term: term + SKIPPED, vote: null, commit }
  const entries = changesOf(log, applied).map(withoutChange)
  const notice = notices.find((each) => each.service === service)
  if (notice !== undefined) entries.push(...withNotice(log, applied, notice, version, hardState.term))
  const writes: Batch['writes'] = [...new Map(entries.map((entry) => [entry.index, entry])).values()].map((entry) => ({
    family: 'raft',
    write: { type: 'put', key: entryKey(range, entry.index), value: encodeLogEntry(entry) },
  }))
  writes.push(
    { family: 'raft', write: { type: 'put', key: stateKey(range), value: encodeState({ hardState, compacted }) } },
    { family: 'meta', write: { type: 'put', key: descriptorKey(service, range), value: encodeDescriptor(alone) } },
    {
      family: 'meta',
      write: { type: 'put', key: configKey(service, range), value: encodeConfig(config, next + SKIPPED) },
    },
  )
  return writes
}

/** Returns the stores that vote in the range, as far as this replica knows. */
export function votersOf(engine: Engine, { range, service }: Recovery): string[] {
  const { replicas } = decodeDescriptor(engine.get('meta', descriptorKey(service, range))!)
  return replicas.filter(({ role }) => role === 'voter').map(({ store }) => store)
}

function planOf(engine: Engine, store: string, keySpace: KeySpaceName, range: string): Recovery {
  const none = {
    range,
    service: keySpace,
    role: null,
    others: [],
    applied: 0,
    commit: 0,
    last: 0,
    lastTerm: 0,
    changes: 0,
  }
  const refused = (why: string): Recovery => ({ ...none, refused: why, alone: false })
  if (engine.get('meta', uninitializedKey(keySpace, range)) !== undefined) {
    return refused('the replica on this node is uninitialized: it has not received a snapshot yet')
  }
  if (findMarker(engine, keySpace, range) !== null)
    return refused('the replica on this node has only part of a snapshot')
  try {
    const descriptor = decodeDescriptor(engine.get('meta', descriptorKey(keySpace, range))!)
    const own = descriptor.replicas.find((each) => each.store === store)
    const others = descriptor.replicas.filter((each) => each.store !== store).map((each) => each.store)
    if (own === undefined) return refused('this node was removed from the range')
    const stored = engine.get('meta', appliedKey(keySpace, range))
    const log = RangeLog.open(engine, range)
    if (stored === undefined || log === null) return refused('this node has no log or no applied state for the range')
    const { index: applied } = decodeApplied(stored)
    const last = log.lastIndex()
    const changes = changesOf(log, applied).length
    const { config } = storedConfig(engine, descriptor)
    const alone = others.length === 0 && config.voters.length === 1 && config.outgoing.length === 0 && changes === 0
    const merging = engine.get('meta', mergeKey(keySpace, range)) !== undefined
    // The stored commit index can lag behind the applied index, because it is persisted only together with other log
    // writes. Use the higher of the two.
    const commit = Math.max(applied, log.hardState.commit)
    return {
      range,
      service: keySpace,
      role: own.role,
      others,
      applied,
      commit,
      last,
      lastTerm: log.term(last)!,
      changes,
      refused: merging
        ? 'the range is being merged with a neighbour, and completing the merge needs both ranges'
        : null,
      alone: alone && !merging,
    }
  } catch (error) {
    return refused(`its metadata on this node is corrupt: ${(error as Error).message}`)
  }
}

/**
 * Returns the new end of the log. The notice follows the surviving commands, so that they have the same results as on
 * the lost replicas. But it precedes an unapplied split or merge, so that it reaches all keys that the range has now.
 */
function withNotice(
  log: RangeLog,
  applied: number,
  notice: RecoveryNotice,
  epochVersion: number,
  term: number,
): Entry[] {
  const isAdmin = ({ type, data }: Entry) => type === 'command' && decodeEntry(data, () => [], -1).type !== 'commands'
  const index = entriesAfter(log, applied, isAdmin)[0]?.index ?? log.lastIndex() + 1
  const runs = [{ stream: '', previous: 0, first: 0, count: 1, answered: 0 }]
  const head = { logic: notice.logic, nowMs: 0, epochVersion }
  const data = encodeEntry({ type: 'commands', ...head, runs, commands: [] }, () => notice.batch)
  const moved = entriesAfter(log, index - 1, () => true).map(withoutChange)
  const entries: Entry[] = [{ index, term, type: 'command', data, change: null }, ...moved]
  return entries.map((entry, at) => ({ ...entry, index: index + at, term }))
}

function withoutChange(entry: Entry): Entry {
  return entry.type === 'config' ? { ...entry, type: 'empty', data: new Uint8Array(0), change: null } : entry
}

function changesOf(log: RangeLog, applied: number): Entry[] {
  return entriesAfter(log, applied, ({ type }) => type === 'config')
}

function entriesAfter(log: RangeLog, after: number, selects: (entry: Entry) => boolean): Entry[] {
  const found: Entry[] = []
  for (let index = Math.max(after + 1, log.firstIndex()); index <= log.lastIndex();) {
    const entries = log.entries(index, log.lastIndex() + 1, 2 ** 20)
    for (const entry of entries) if (selects(entry)) found.push(entry)
    index += entries.length
  }
  return found
}
