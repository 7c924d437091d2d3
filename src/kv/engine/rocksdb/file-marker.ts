/**
 * RocksDB takes a truncated MANIFEST for a write that a crash interrupted, and does not miss a deleted write-ahead log.
 * The file `lengths` therefore records what is known to be durable. It is not synced, so it may lag.
 *
 *     CRC-32 of the rest | the MANIFEST's number | its length | the logs' numbers, in decimal and separated by spaces
 */
import { open, readdir, readFile, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { crc32 } from 'node:zlib'
import { isAbsent } from '../disk/errors.ts'
import type { Manifest } from './manifest.ts'

const FILE_MARKER = 'lengths'

export interface KnownFiles {
  manifest: number
  manifestBytes: number
  logs: number[]
}

/** Returns null if the marker is missing or damaged. */
export async function readFileMarker(directory: string): Promise<KnownFiles | null> {
  const text = await readFile(join(directory, FILE_MARKER), 'latin1').catch((error: unknown) => {
    if (isAbsent(error)) return ''
    throw error
  })
  const [crc, manifest, manifestBytes, ...logs] = text.split(' ').map(Number)
  if (manifest === undefined || manifestBytes === undefined) return null
  return crc === crc32(text.slice(text.indexOf(' ') + 1)) ? { manifest, manifestBytes, logs } : null
}

/** Returns the numbers of the files with an extension, in ascending order. */
export function numbersOf(names: readonly string[], extension: 'log' | 'sst'): number[] {
  const pattern = new RegExp(`^\\d+\\.${extension}$`)
  return names.flatMap((name) => (pattern.test(name) ? Number.parseInt(name, 10) : [])).sort((a, b) => a - b)
}

export function fileName(number: number, extension: 'log' | 'sst'): string {
  return `${String(number).padStart(6, '0')}.${extension}`
}

export function manifestNumber(path: string): number {
  return Number(basename(path).slice('MANIFEST-'.length))
}

export class FileMarker {
  readonly #directory: string
  /** A log stays here until the MANIFEST no longer needs it, also if its file has vanished. */
  readonly #logs = new Set<number>()
  #end: { path: string; offset: number } | null = null
  #written = ''
  #isClosed = false
  #updating: Promise<void> = Promise.resolve()

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Never rejects, because an older marker is still true. */
  update(manifest: Manifest): Promise<void> {
    if (!this.#isClosed) this.#updating = this.#updating.then(() => this.#update(manifest)).catch(() => {})
    return this.#updating
  }

  /** Updates the marker for the last time. */
  close(manifest: Manifest): Promise<void> {
    const updated = this.update(manifest)
    this.#isClosed = true
    return updated
  }

  async #update(manifest: Manifest): Promise<void> {
    const end = manifest.end()
    if (end === null || end.offset === 0) return
    // A MANIFEST that has shrunk is damaged, and the marker is the evidence.
    if (end.path === this.#end?.path && end.offset < this.#end.offset) return
    this.#end = end
    for (const log of numbersOf(await readdir(this.#directory), 'log')) this.#logs.add(log)
    for (const log of this.#logs) if (log < manifest.firstLog) this.#logs.delete(log)
    const text = [manifestNumber(end.path), end.offset, ...this.#logs].join(' ')
    if (text === this.#written) return
    for (const path of [end.path, this.#directory]) {
      const file = await open(path, 'r')
      await file.sync().finally(() => file.close())
    }
    await writeFile(join(this.#directory, FILE_MARKER), `${crc32(text)} ${text}`, { mode: 0o600 })
    this.#written = text
  }
}
