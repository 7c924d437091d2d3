/** Damages the files of a data directory. Files are changed in place, so a process that has them open sees the damage. */
import {
  closeSync,
  cpSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeSync,
} from 'node:fs'
import { join, relative } from 'node:path'
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import type { Engine, Write } from '../../../src/kv/engine/engine.ts'
import { rowsOf } from '../../../src/kv/engine/scan.ts'
import { oneOf } from '../../simulation/stores/plan.ts'
import { type EngineName, type Kind, kindOf, type Plan } from './plan.ts'
import { BANNED, PAYLOAD_PREFIX, TOPIC_PREFIX } from './workload.ts'

export const PAGE_BYTES = 4_096

/**
 * Damages a data directory, and describes what it did. Returns null if there was nothing to change.
 * @param earlier for a rollback, an earlier copy of the directory
 */
export type Inject = (data: string, earlier: string, plan: Plan) => string | null | Promise<string | null>

export const injectPlanned: Inject = (data, earlier, plan) => {
  const { seed, kind, fault } = plan
  const random = seededRandom(seed * 104_729 + 5)
  if (kind === 'record') return changeRecord(data, plan, random)
  if (kind === 'store' || kind === 'directory') {
    const part = kind === 'store' ? 'store' : '.'
    rmSync(join(data, part), { recursive: true })
    if (fault === 'rollback') cpSync(join(earlier, part), join(data, part), { recursive: true })
    return 'all files'
  }
  if (fault === 'rollback') return rollBack(data, earlier, kind, random)
  const files = filesOf(data, kind).filter((file) => fault === 'delete' || statSync(join(data, file)).size > 0)
  if (files.length === 0) return null
  const file = oneOf(random, files)
  const path = join(data, file)
  if (fault === 'delete') {
    rmSync(path)
    return file
  }
  const bytes = readFileSync(path)
  let offset = offsetIn(bytes, random)
  if (fault === 'flip') flip(path, offset, random.below(8))
  else if (fault === 'zero') {
    offset -= offset % PAGE_BYTES
    overwrite(path, offset, Buffer.alloc(Math.min(PAGE_BYTES, bytes.length - offset)))
  } else {
    offset = oneOf(random, [0, offset, bytes.length >> 1, bytes.length - 1])
    truncateSync(path, offset)
  }
  return `${file} at ${offset} of ${bytes.length}`
}

/** Lists the files of one kind, relative to the data directory. */
export function filesOf(data: string, kind: Kind): string[] {
  return readdirSync(data, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => relative(data, join(parentPath, name)))
    .filter((file) => kindOf(file) === kind)
    .sort()
}

export function offsetsOf(bytes: Buffer, text: string): number[] {
  const offsets: number[] = []
  for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1)) offsets.push(at)
  return offsets
}

export function flip(path: string, offset: number, bit: number): void {
  overwrite(path, offset, Buffer.of(readFileSync(path)[offset]! ^ (1 << bit)))
}

export function overwrite(path: string, offset: number, bytes: Buffer): void {
  const file = openSync(path, 'r+')
  writeSync(file, bytes, 0, bytes.length, offset)
  closeSync(file)
}

/** Prefers keys, payloads and the headers of their pages, because most bytes of a database file are unused. */
function offsetIn(bytes: Buffer, random: Random): number {
  const found = offsetsOf(bytes, oneOf(random, [TOPIC_PREFIX, TOPIC_PREFIX, PAYLOAD_PREFIX, PAYLOAD_PREFIX, BANNED]))
  const aim = oneOf(random, ['anywhere', 'record', 'record', 'page header'])
  if (found.length === 0 || aim === 'anywhere') return random.below(bytes.length)
  const at = oneOf(random, found)
  const from = aim === 'record' ? Math.max(0, at - 24) : at - (at % PAGE_BYTES)
  return Math.min(from + random.below(40), bytes.length - 1)
}

/** Gives a file its earlier content. A file that is newer than the copy gets that of its predecessor. */
function rollBack(data: string, earlier: string, kind: Kind, random: Random): string | null {
  const predecessor = filesOf(earlier, kind).at(-1)
  const changed = filesOf(data, kind).flatMap((file) => {
    const source = existsSync(join(earlier, file)) ? file : predecessor
    const bytes = source === undefined ? Buffer.alloc(0) : readFileSync(join(earlier, source))
    return bytes.equals(readFileSync(join(data, file))) ? [] : [{ file, bytes }]
  })
  if (changed.length === 0) return null
  const { file, bytes } = oneOf(random, changed)
  overwrite(join(data, file), 0, bytes)
  truncateSync(join(data, file), bytes.length)
  return file
}

/** Deletes a stored message or changes its payload, and leaves all checksums valid. */
async function changeRecord(data: string, plan: Plan, random: Random): Promise<string | null> {
  const engine = await openStore(plan.engine, join(data, 'store'))
  try {
    const family = oneOf(random, ['retain', 'inbox', 'stream'] as const)
    const writes: Write[] = []
    for (const row of rowsOf(engine.cursor(family, {}))) {
      const [key, value] = [Buffer.from(row.key), Buffer.from(row.value)]
      const at = value.indexOf(PAYLOAD_PREFIX)
      if (at < 0) continue
      value[at]! ^= 1
      writes.push(plan.fault === 'delete' ? { type: 'delete', key } : { type: 'put', key, value })
    }
    if (writes.length === 0) return null
    await engine.write({ writes: [{ family, write: oneOf(random, writes) }], sync: true })
    return `a message in ${family}`
  } finally {
    await engine.close()
  }
}

async function openStore(engine: EngineName, path: string): Promise<Engine> {
  // A failed write also rejects its promise.
  const options = { path, fatal: () => {} }
  if (engine === 'lmdb') return (await import('../../../src/kv/engine/lmdb/engine.ts')).LmdbEngine.open(options)
  return (await import('../../../src/kv/engine/rocksdb/engine.ts')).RocksEngine.open(options)
}
