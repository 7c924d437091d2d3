import { compareBytes, compareStarts } from '../../engine/bytes.ts'
import type { Engine, Family } from '../../engine/engine.ts'
import { readFirst } from '../../engine/scan.ts'
import { BoundedReader, engineReader } from '../../range/boundary.ts'
import type { KeySpaceName, RangeDescriptor, Reader } from '../../range/coprocessor.ts'
import { decodeMergeState } from '../../range/merge.ts'
import { demand, dryRun, type Pass, type PassReport, type Reconciler } from '../../range/reconcile.ts'
import {
  type AppliedState,
  answersOf,
  decodeApplied,
  decodeDescriptor,
  decodeMark,
  descriptorKey,
  type Mark,
  recordOf,
  streamOf,
} from '../../range/schema.ts'
import type { ErasedCoprocessor } from '../erased-types.ts'
import { decodeConfig, decodeUninitialized } from '../replica/raft-schema.ts'
import { RESPONSE_CODEC } from '../transport/response-codec.ts'
import { readerWithLog, type VerifiedRange } from './replay.ts'
import { verifyLogs } from './verify-log.ts'

/**
 * Collects the problems that an offline check of the database finds. `family` returns the collector for one range
 * within a column family, or for the whole column family if `range` is empty.
 */
export interface StoreReport {
  family(family: KeySpaceName | 'meta' | 'raft', range: string): PassReport
}

/** The metadata records that were found on disk for one range. A field is null if its record is missing. */
interface RangeRecords {
  service: KeySpaceName
  id: string
  descriptor: RangeDescriptor | null
  applied: AppliedState | null
  /**
   * Whether the replica is still waiting for a snapshot to initialize it. Offline verification ignores the partial
   * state of such a replica.
   */
  isUninitialized: boolean
  marks: Map<string, Mark>
  answers: { key: Uint8Array; stream: string; last: number }[]
}

/**
 * Verifies everything on a store's disk offline: first the range metadata, then each key space's keys range by range.
 * Nothing else may be using the engine. Returns the ranges, ordered by key space and start key.
 *
 * @param deferring the state machines that defer their writes. Their data is verified with the Raft log applied.
 */
export function verifyStore(
  engine: Engine,
  reconcilers: Readonly<Partial<Record<KeySpaceName, Reconciler>>>,
  report: StoreReport,
  deferring: readonly ErasedCoprocessor[] = [],
): VerifiedRange[] {
  const run = (family: 'meta' | 'raft', range: string, check: Reconciler) =>
    dryRun(check, { reader: engineReader(engine, family), range: {} }, report.family(family, range))
  const records = new Map<string, RangeRecords>()
  run('meta', '', (pass) => readMeta(pass, reconcilers, records))
  const readerOf = (family: Family) => engineReader(engine, family)
  const verified: VerifiedRange[] = []
  for (const [keySpace, reconcile] of Object.entries(reconcilers) as [KeySpaceName, Reconciler][]) {
    const all = [...records.values()].filter((record) => record.service === keySpace)
    const own = all.filter(({ isUninitialized }) => !isUninitialized)
    for (const record of own) run('meta', record.id, (pass) => checkRecords(pass, record))
    const ranges = own.filter(isWhole).sort((a, b) => compareStarts(a.descriptor, b.descriptor))
    const reader = readerOf(keySpace)
    // Decide whether this node's ranges must cover all of it. They must if no range is replicated. Otherwise
    // other nodes may hold some of the ranges, so gaps are allowed.
    const holdsAll = own.every(({ descriptor }) => descriptor === null || descriptor.replicas.length === 1)
    checkCoverage(ranges, reader, holdsAll && own.length === all.length, report.family(keySpace, ''))
    const coprocessor = deferring.find((each) => each.service === keySpace)
    for (const { id, descriptor, applied } of ranges) {
      const current = coprocessor === undefined ? reader : readerWithLog(engine, { descriptor, applied }, coprocessor)
      const scope = { reader: new BoundedReader(current, descriptor), range: descriptor, readerOf }
      dryRun(reconcile, scope, report.family(keySpace, id))
      verified.push({ descriptor, applied })
    }
  }
  const applied = new Map(verified.map((each) => [each.descriptor.id, each.applied.index]))
  const uninitialized = [...records.values()].filter(({ isUninitialized }) => isUninitialized).map(({ id }) => id)
  run('raft', '', (pass) => verifyLogs(pass, applied, new Set(uninitialized)))
  return verified
}

function readMeta(pass: Pass, known: object, records: Map<string, RangeRecords>): void {
  pass.visit({}, (key, value) => {
    const keySpace = key.toString('utf8', 0, Math.max(0, key.indexOf(0))) as KeySpaceName
    demand(Object.hasOwn(known, keySpace), 'The key of a range metadata record names no known service')
    const { range: id, kind, rest } = recordOf(key, keySpace)
    const name = `${keySpace}\0${id}`
    const empty = { service: keySpace, id, descriptor: null, applied: null, isUninitialized: false }
    const record: RangeRecords = records.getOrInsertComputed(name, () => ({ ...empty, marks: new Map(), answers: [] }))
    if (kind === 'd') record.descriptor = decodeDescriptor(value)
    else if (kind === 'a') record.applied = decodeApplied(value)
    else if (kind === 'c')
      demand(decodeConfig(value).config.voters.length > 0, 'The stored Raft configuration has no voter')
    else if (kind === 'm') decodeMergeState(value)
    else if (kind === 's') record.marks.set(streamOf(rest), decodeMark(value))
    else if (kind === 'n') {
      decodeUninitialized(value)
      record.isUninitialized = true
    } else if (kind === 'w') {
      const { stream, first } = answersOf(rest)
      record.answers.push({ key, stream, last: first + RESPONSE_CODEC.decode(value).length - 1 })
    } else demand(kind === 'i', `Unknown record kind "${kind}"`)
  })
}

/** Checks that one range's metadata records are consistent with each other. */
function checkRecords(pass: Pass, { service, id, descriptor, applied, marks, answers }: RangeRecords): void {
  const { report } = pass
  const key = descriptorKey(service, id)
  pass.check(key, () => {
    demand(descriptor !== null, 'The range has records but no descriptor')
    demand(applied !== null, 'The range has no applied state (the record of its last applied log entry)')
    demand(
      descriptor.id === id && descriptor.service === service,
      'The range descriptor has the id or service of another range',
    )
    demand(
      descriptor.epoch.version > 0 && descriptor.epoch.confVersion > 0,
      'The version counters (epoch) in the range descriptor must be at least 1',
    )
    demand(descriptor.replicas.length > 0, 'The range descriptor lists no replicas')
    const { start, end } = descriptor
    const isEmpty = start !== undefined && end !== undefined && compareBytes(start, end) >= 0
    demand(!isEmpty, "The range's end key is not after its start key")
  })
  for (const [stream, { number, nowMs }] of marks) {
    const invalid = `The record of client command stream "${stream}" has an empty id or an invalid sequence number (${number})`
    if (stream === '' || number < 1) report.damage(key, invalid)
    const late = `Client command stream "${stream}" has a timestamp later than the range's last applied log entry`
    if (applied !== null && nowMs > applied.nowMs) report.damage(key, late)
  }
  for (const { key, stream, last } of answers) {
    pass.check(key, () => {
      const number = marks.get(stream)?.number
      demand(number !== undefined, 'Responses are cached for an unknown stream of client commands')
      demand(last <= number, `Responses are cached up to command ${last}, but the last applied command is ${number}`)
    })
  }
}

/** Checks that a key space's ranges do not overlap and, if `all` is set, that they cover all of it. */
function checkCoverage(ranges: readonly VerifiedRange[], reader: Reader, all: boolean, report: PassReport): void {
  const first = ranges[0]
  const last = ranges.at(-1)
  if (first === undefined || last === undefined) {
    if (!all) return
    // The key space has no ranges on this disk, which is valid for a node that has never served requests. It must then
    // have no data either, so report any record as damage.
    readFirst(reader.cursor(), ({ key }) => report.damage(key.slice(), 'Found records, but no range'))
    return
  }
  if (all && first.descriptor.start !== undefined)
    report.damage(null, `No range holds the keys before "${first.descriptor.id}"`)
  if (all && last.descriptor.end !== undefined)
    report.damage(null, `No range holds the keys after "${last.descriptor.id}"`)
  for (let i = 1; i < ranges.length; i++) {
    const [before, after] = [ranges[i - 1]!.descriptor, ranges[i]!.descriptor]
    const order = before.end === undefined ? 1 : compareBytes(before.end, after.start ?? new Uint8Array(0))
    if (all && order < 0)
      report.damage(after.start!, `No range holds the keys between "${before.id}" and "${after.id}"`)
    if (order > 0)
      report.damage(after.start ?? null, `Ranges "${before.id}" and "${after.id}" overlap from this key on`)
  }
}

function isWhole(record: RangeRecords): record is RangeRecords & VerifiedRange {
  return record.descriptor !== null && record.applied !== null
}
