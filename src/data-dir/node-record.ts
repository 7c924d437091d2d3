import { readFileSync } from 'node:fs'
import { rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { crc32 } from 'node:zlib'
import type { SavedState } from '../cluster/underlay/shell/state-file.ts'
import { dataDirectoryError } from './errors.ts'

export const RECORD_FILE = 'node.json'
const FORMAT = 1

/**
 * What a node must know about itself when its store or another file is damaged. Earlier releases neither read nor update
 * this record, so its counters are lower bounds.
 */
export interface NodeRecord {
  /** The text of `flockmq.json`. */
  identity: string
  /** The content of `cluster.json`, with the incarnation at which the node last started. */
  membership: SavedState | null
  /** The number in the file `incarnation`. */
  leaseIncarnation: number
  /** The gossip generations of the latest starts, newest first. A start that has not recorded its own has a 0. */
  generations: number[]
  /** The latest known start of each other node that is a voter of a local range. */
  peerStarts: Record<string, { generation: number; incarnation: number }>
  /** The other nodes that are voters of a local range. */
  voters?: string[]
  /** Set while the store is an old copy: the incarnation of a start that it has forgotten, or 0 if none is known. */
  forgottenStart?: number | undefined
  /** The number of the current store: see `StoreIdentity`. Batch numbers begin again in each store. */
  storeNumber?: number
  /** A write batch that was durable in the store. */
  batch: number
  /** The key spaces with a range whose only voter is on this node, and that no learner can take over. Null if unknown. */
  lastCopies: string[] | null
  /** The other ranges whose only voter is on this node, each with the node that can take it over. */
  heirs: Record<string, string>
  /** Whether any local replica is not a last copy. */
  hasReplicated: boolean
  /** The number of consecutive starts that were followed by neither a clean stop nor a long uptime. */
  uncleanStarts: number
  /**
   * - `damaged`: the store is damaged, and still in use.
   * - `condemned`: the other nodes have confirmed that they have its data, and it is being set aside.
   * - `rebuilding`: it has been set aside, and the new one is not verified yet.
   * - `kept`: it was damaged as a last copy, and stays in use.
   */
  phase: 'sound' | 'damaged' | 'condemned' | 'rebuilding' | 'kept'
  /** True if the store has committed writes that the other nodes have lost. */
  isWitness: boolean
  /** The latest findings, oldest first. */
  findings: { at: string; kind: string; detail: string }[]
  /** The number of findings of each kind. */
  counts: Record<string, number>
}

export function emptyRecord(): NodeRecord {
  return {
    identity: '',
    membership: null,
    leaseIncarnation: 0,
    generations: [],
    peerStarts: {},
    batch: 0,
    lastCopies: null,
    heirs: {},
    hasReplicated: false,
    uncleanStarts: 0,
    phase: 'sound',
    isWitness: false,
    findings: [],
    counts: {},
  }
}

/** Returns null if the file is missing or damaged, or has another format. */
export function readRecord(dataPath: string): NodeRecord | null {
  const { format, record } = readChecked(join(dataPath, RECORD_FILE), 'record')
  return format === FORMAT ? { ...emptyRecord(), ...(record as NodeRecord) } : null
}

/** Returns the fields of a JSON file whose `checksum` covers one of them. Returns none if it is missing or damaged. */
export function readChecked(file: string, covered: string): Record<string, unknown> {
  try {
    const fields = JSON.parse(readFileSync(file, 'utf8'))
    return fields.checksum === checksumOf(fields[covered]) ? fields : {}
  } catch {
    return {}
  }
}

export function checksumOf(value: object): number {
  return crc32(JSON.stringify(value))
}

/** Returns the text of a small file, or '' if the file is missing or the disk cannot read it. */
export function readSmallFile(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch (error) {
    if (['ENOENT', 'EIO'].includes((error as NodeJS.ErrnoException).code ?? '')) return ''
    throw dataDirectoryError(dirname(file), error)
  }
}

/** Replaces the file atomically. Calls must not overlap. */
export async function writeRecord(dataPath: string, record: NodeRecord): Promise<void> {
  const text = JSON.stringify({ format: FORMAT, checksum: checksumOf(record), record })
  const file = join(dataPath, RECORD_FILE)
  await writeFile(`${file}.new`, `${text}\n`, { mode: 0o600, flush: true })
  await rename(`${file}.new`, file)
}
