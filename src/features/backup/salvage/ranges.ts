import { equalKeys, keyAfter, subtract } from '../../../kv/engine/bytes.ts'
import type { Bounds } from '../../../kv/engine/engine.ts'
import type { Scratch } from '../../../kv/engine/salvage/scratch.ts'
import { readRecord, recordsEnd, recordsStart, totalsKey } from '../../../kv/meta/schema.ts'
import { MetaState } from '../../../kv/meta/state.ts'
import { engineReader } from '../../../kv/range/boundary.ts'
import type { KeySpaceName } from '../../../kv/range/coprocessor.ts'
import { Pass, type PassReport, under } from '../../../kv/range/reconcile.ts'
import { keySpacePrefix } from '../../../kv/range/schema.ts'
import { ACCESS_TABLES } from '../../../kv/records/index.ts'
import { countKey, decodeRecordKey, recordBounds } from '../../../kv/records/schema.ts'
import { applyLogs, storedRanges, unappliedSpan, type VerifiedRange } from '../../../kv/store/offline/replay.ts'
import { RECONCILERS } from '../../mend.ts'
import type { KeySpaceSalvage } from '../../salvage.ts'
import { named } from '../format/index.ts'
import { describeLoss, type Findings } from './findings.ts'

/** The readable records of a store, and the ranges whose logs have been applied to them. */
interface Copy {
  scratch: Scratch
  findings: Findings
  ranges: readonly VerifiedRange[]
}

/**
 * Applies the Raft logs of a key space, and reports the keys that they cannot bring up to date.
 * @param exists whether the cluster is known to have created the key space
 */
export async function updateRanges(
  scratch: Scratch,
  { coprocessor, label }: Pick<KeySpaceSalvage, 'coprocessor' | 'label'>,
  findings: Findings,
  exists: boolean,
): Promise<VerifiedRange[]> {
  const family = coprocessor.service
  const report = ({ start, end }: Bounds, problem: string): void => {
    findings.add('uncertain', `${start || end ? describeLoss({ family, first: start, last: end }) : label}: ${problem}`)
    if (family === 'cluster') findings.warnOfAccess()
  }
  const failures = new Map<string, string>()
  await applyLogs(scratch, coprocessor, ({ descriptor }, reason) => failures.set(descriptor.id, reason))
  const ranges = storedRanges(scratch.engine, family)
  for (const range of ranges) {
    const { id } = range.descriptor
    const failure =
      failures.get(id) ?? (findings.affects('raft', unappliedSpan(range)) ? 'its end is unreadable' : null)
    if (failure !== null) report(range.descriptor, `the latest changes may be missing (Raft log of ${id}: ${failure})`)
    else if (findings.affects('meta', under(keySpacePrefix(`${family}\0${id}`)))) {
      report(range.descriptor, `the latest changes may be missing or repeated (the state of range ${id} is damaged)`)
    }
  }
  const covered = ranges.map(({ descriptor }) => descriptor)
  for (const gap of exists || ranges.length > 0 ? subtract({}, covered) : []) {
    report(gap, 'some or all may be missing, because their range is on other nodes or its state is lost')
  }
  return ranges
}

/** Whether another node may have a later state of the range. The learners of the meta range include a node's workers. */
export function isShared({ descriptor: { replicas, service } }: VerifiedRange, self: string | null): boolean {
  const stores = replicas.filter(({ role }) => role === 'voter' || service !== 'cluster')
  return stores.length > 1 || (self !== null && stores[0]?.store !== self)
}

/** Runs the reconciler of a key space over all its keys, and applies the corrections. `SalvageContext` describes `ownerOf`. */
export async function reconcileCopy(
  { scratch, findings, ranges }: Copy,
  family: KeySpaceName,
  ownerOf?: (key: Uint8Array) => string | null,
  onViolation?: (key: Uint8Array) => void,
): Promise<void> {
  const known = ranges.map(({ descriptor }) => descriptor).filter(({ service }) => service === family)
  const reader = engineReader(scratch.engine, family)
  const all = [...known, ...subtract({}, known)]
  const report: PassReport = {
    damage(key, reason, writes) {
      for (const write of writes ?? []) scratch.add(family, write)
      if (key !== null) onViolation?.(key)
      if (ownerOf !== undefined && writes !== undefined) return
      const at = key ?? undefined
      findings.add('uncertain', `${describeLoss({ family, first: at, last: at })}: ${reason}`)
    },
    loss(kind, key, describe) {
      const owner = ownerOf?.(key)
      if (owner) findings.add(kind, describe(owner))
    },
  }
  RECONCILERS[family]!(new Pass({ mode: 'salvage', reader, ranges: all, nowMs: lastWriteMs(ranges) }, report))
  await scratch.flush()
}

export function lastWriteMs(ranges: readonly VerifiedRange[]): number {
  return ranges.reduce((latest, { applied }) => Math.max(latest, applied.nowMs), 0)
}

/** Reconciles and reads the cluster metadata. It names each user, role, token and ban that may be outdated. */
export async function readMetadata(copy: Copy): Promise<MetaState> {
  const { scratch, findings } = copy
  const countedBy = (key: Uint8Array): string | null => {
    if (equalKeys(key, totalsKey)) return 'settings and definitions of message rules, connectors and streams'
    const table = ACCESS_TABLES.find(([name]) => equalKeys(key, countKey(name)))
    return table === undefined ? null : `${table[1]}s`
  }
  await reconcileCopy(copy, 'cluster', countedBy, (key) => {
    if (ACCESS_TABLES.some(([name]) => equalKeys(key, countKey(name)))) findings.warnOfAccess()
  })
  for (const [table, noun] of ACCESS_TABLES) {
    if (!findings.affects('cluster', recordBounds(table))) continue
    findings.warnOfAccess()
    for await (const { key } of scratch.rows('cluster', recordBounds(table))) {
      if (!findings.affects('cluster', { start: key, end: keyAfter(key) })) continue
      const { tenant, name } = decodeRecordKey(key)
      findings.add(
        'access',
        `${named(noun, name, tenant)} is in the backup, but may have been changed or deleted since`,
      )
    }
  }
  const state = new MetaState()
  for await (const { key, value } of scratch.rows('cluster', { start: recordsStart, end: recordsEnd }))
    state.apply(readRecord(key, value))
  return state
}
