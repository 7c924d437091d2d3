/** What the files around a store know about it. Any of them may be missing. */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { markerOf } from '../../kv/engine/salvage/copy.ts'
import { readFormat } from '../data-dir/data-dir.ts'
import { readRecord } from '../data-dir/node-record.ts'
import { LOSSY_FILE } from '../engine.ts'
import type { Findings } from './findings.ts'

/** Reports the losses that left no trace in the database. */
export function reportEarlierLosses(store: string, lastBatch: number | null, findings: Findings): void {
  if (existsSync(join(store, LOSSY_FILE))) findings.unknown('an earlier start found that this store has lost writes')
  const record = readRecord(dirname(store))
  const known = Math.max(record?.batch ?? 0, markerOf(dirname(store)) ?? 0)
  if (lastBatch !== null && lastBatch < known) {
    findings.unknown(`the store is an older copy, which lacks the last ${known - lastBatch} batches of writes`)
  }
  const lost = record?.findings.filter(({ kind }) => kind === 'lost') ?? []
  for (const { at, detail } of lost) findings.add('uncertain', `the node reported damage at ${at}: ${detail}`)
  const more = (record?.counts.lost ?? 0) - lost.length
  if (more > 0) findings.add('uncertain', `the node reported ${more} more damaged records, which its log names`)
}

export function nodeIdOf(store: string): string | null {
  try {
    return readFormat(dirname(store))
  } catch {
    return null
  }
}
