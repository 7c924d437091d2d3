/** The format of a release's recorded Raft logs. */
import { readFileSync, writeFileSync } from 'node:fs'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'
import { fixtureOf, type Release } from '../release.ts'

/**
 * One event of a range. Bytes are in hex, in the formats that a store writes.
 *
 * | kind | `bytes` |
 * |---|---|
 * | `bootstrap` | the descriptor of a range that the cluster starts with |
 * | `entry` | a log entry with commands, or with a step of a split or merge |
 * | `replicas` | the descriptor after a change of the replica set |
 * | `empty` | none: the first entry of a leader's term |
 */
export type Step = [range: string, kind: 'bootstrap' | 'entry' | 'replicas' | 'empty', bytes: string, checksum: number]

/** The steps of all ranges of each simulated cluster, by the name of its run. A range's steps are in log order. */
export type Logs = Record<string, Step[]>

const fileOf = (release: Release) => fixtureOf(release, 'logs.json.br')

export function writeLogs(release: Release, logs: Logs): void {
  writeFileSync(fileOf(release), brotliCompressSync(JSON.stringify(logs)))
}

export function readLogs(release: Release): Logs {
  return JSON.parse(brotliDecompressSync(readFileSync(fileOf(release))).toString())
}
