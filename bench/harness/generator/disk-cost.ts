/**
 * Measures the broker's disk usage during a phase: fdatasync calls from /metrics, and bytes written from /proc/<pid>/io
 * (proc(5)).
 */
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { Target } from '../../../src/loadgen/spec.ts'
import { getPage } from '../http.ts'

interface Reading {
  syncs: number | null
  written: number | null
}

export class DiskCostMeter {
  readonly #target: Target
  #opened: Reading = { syncs: null, written: null }

  constructor(target: Target) {
    this.#target = target
  }

  async open(): Promise<void> {
    this.#opened = await this.#read()
  }

  /** Returns the cost per message since {@link open}. Values that could not be read are omitted. */
  async metrics(count: number): Promise<Record<string, number>> {
    const now = await this.#read()
    const metrics: Record<string, number> = {}
    if (now.syncs !== null && this.#opened.syncs !== null) {
      metrics.fdatasyncsPerMessage = (now.syncs - this.#opened.syncs) / count
    }
    if (now.written !== null && this.#opened.written !== null) {
      metrics.diskBytesPerMessage = (now.written - this.#opened.written) / count
    }
    return metrics
  }

  async #read(): Promise<Reading> {
    const page = await readMetrics(this.#target)
    return {
      syncs: page === null ? null : metricOf(page, 'flockmq_store_syncs_total'),
      written: bytesWritten(this.#target.pid),
    }
  }
}

/** Returns the broker's Prometheus metrics, or null if they are unavailable. */
export async function readMetrics({ host, apiPort }: Target): Promise<string | null> {
  if (apiPort === 0) return null
  return await getPage(`http://${host}:${apiPort}/metrics`).then(String, () => null)
}

/** Returns a metric summed over its labels, or null if it is absent. */
export function metricOf(page: string, name: string): number | null {
  let sum: number | null = null
  for (const [, value] of page.matchAll(new RegExp(`^${name}(?:\\{[^}\\n]*\\})? (\\S+)`, 'gm'))) {
    sum = (sum ?? 0) + Number(value)
  }
  return sum
}

/** Returns the bytes that the process has written to disk, including compaction, or null if that cannot be read. */
export function bytesWritten(pid: number): number | null {
  if (pid === 0) return null
  try {
    const text = readFileSync(`/proc/${pid}/io`, 'latin1')
    const value = /^write_bytes: (\d+)/m.exec(text)?.[1]
    return value === undefined ? null : Number(value)
  } catch {
    return null
  }
}

/** Returns the disk space that the files under a directory take, or only those whose name `counts` accepts. */
export function directoryBytes(directory: string, counts = (_name: string) => true): number {
  let bytes = 0
  try {
    for (const entry of readdirSync(directory, { withFileTypes: true })) {
      const path = join(directory, entry.name)
      if (entry.isDirectory()) bytes += directoryBytes(path, counts)
      else if (counts(entry.name)) bytes += (statSync(path, { throwIfNoEntry: false })?.blocks ?? 0) * 512
    }
  } catch (error) {
    // The broker may delete a directory meanwhile.
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
  }
  return bytes
}
