import { createHash } from 'node:crypto'
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'

/** `SALVAGE_SEEDS=1000` runs longer sweeps. */
export function seeds(count: number): number[] {
  return Array.from({ length: Number(process.env.SALVAGE_SEEDS ?? count) }, (_, seed) => seed)
}

/** Returns a seeded source of whole numbers below a limit. */
export function numbers(seed: number): (below: number) => number {
  let drawn = 0
  return (below) => createHash('md5').update(`${seed} ${drawn++}`).digest().readUInt32LE() % below
}

export function filesIn(directory: string, pattern = /./): string[] {
  const paths = readdirSync(directory, { recursive: true, encoding: 'utf8' }).map((name) => join(directory, name))
  return paths.filter((path) => pattern.test(path) && statSync(path).isFile()).sort()
}

/** Returns the new content of a file, or null to delete it. */
export type Change = (bytes: Buffer) => Buffer | null

export function flip(bytes: Buffer, at: number, mask = 4): Buffer {
  bytes[at]! ^= mask
  return bytes
}

/** Runs `work` while the file is changed. */
export async function withChange<Result>(path: string, change: Change, work: () => Promise<Result>): Promise<Result> {
  const before = readFileSync(path)
  const after = change(Buffer.from(before))
  if (after === null) rmSync(path)
  else writeFileSync(path, after)
  try {
    return await work()
  } finally {
    writeFileSync(path, before)
  }
}

export function randomFault(store: string, seed: number): { name: string; path: string; change: Change } {
  const below = numbers(seed)
  const pattern = [/\.sst$/, /\.sst$/, /\.log$/, /MANIFEST/][below(4)]!
  const files = [...filesIn(store, pattern), ...filesIn(store, /data\.mdb$/)].filter((path) => statSync(path).size > 0)
  const path = files[below(files.length)]!
  const at = below(statSync(path).size)
  const fill =
    (length: number, value: number | Buffer): Change =>
    (bytes) =>
      bytes.fill(value, at - (at % length), Math.min(bytes.length, at - (at % length) + length))
  const faults: [string, Change][] = [
    ['flip a bit', (bytes) => flip(bytes, at, 1 << below(8))],
    ['flip a byte', (bytes) => flip(bytes, at, 255)],
    ['flip a header', (bytes) => flip(bytes, at - (at % 4096) + below(40), 1 << below(8))],
    ['flip a node', (bytes) => flip(bytes, Math.min(bytes.length - 1, at | 4095) - below(200), 1 << below(8))],
    ['zero a sector', fill(512, 0)],
    ['zero a page', fill(4096, 0)],
    ['zero 16 pages', fill(65_536, 0)],
    ['overwrite a page', fill(4096, createHash('sha512').update(`${seed}`).digest())],
    ['cut', (bytes) => bytes.subarray(0, at)],
    ['empty', (bytes) => bytes.subarray(0, 0)],
    ['delete', () => null],
  ]
  const [name, change] = faults[below(faults.length - (path.endsWith('.mdb') ? 1 : 0))]!
  return { name: `seed ${seed}: ${name} at ${at} of ${basename(path)}`, path, change }
}
