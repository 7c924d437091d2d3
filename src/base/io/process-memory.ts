/**
 * Measures the memory of this process that the kernel cannot reclaim. The resident set size (RSS) is larger, because it
 * includes the cached pages of mapped files. LMDB maps its whole database, so reading a large stream raises the RSS
 * until the kernel needs those pages for something else.
 */
import { readFileSync } from 'node:fs'
import { getHeapStatistics } from 'node:v8'

/** The estimate's allowance for memory outside the main thread's V8 heap: stacks, the storage thread, and malloc. */
const NATIVE_BYTES = 128 * 1024 * 1024

let mappedDatabases = 0

/** Records that this process has mapped a database into memory. Returns a function to call once it is unmapped. */
export function trackMappedDatabase(): () => void {
  mappedDatabases++
  return () => void mappedDatabases--
}

/**
 * Returns the resident memory without the pages of mapped files. Only Linux reports those. Elsewhere the result is the
 * RSS, or an estimate from V8's statistics while a database is mapped. Throws if no file descriptor is left.
 * @param status the text of /proc/self/status, or an empty string if there is none
 */
export function unreclaimableBytes(status = readStatus()): number {
  // A file on tmpfs counts as RssShmem. It has no disk to be written to, so the kernel cannot drop its pages.
  const [anonymous, shared] = [/^RssAnon:\s*(\d+) kB/m.exec(status), /^RssShmem:\s*(\d+) kB/m.exec(status)]
  if (anonymous !== null) return (Number(anonymous[1]) + Number(shared?.[1] ?? 0)) * 1024
  const residentBytes = process.memoryUsage.rss()
  if (mappedDatabases === 0) return residentBytes
  const heap = getHeapStatistics()
  return Math.min(residentBytes, heap.total_physical_size + heap.external_memory + NATIVE_BYTES)
}

function readStatus(): string {
  if (process.platform !== 'linux') return ''
  try {
    return readFileSync('/proc/self/status', 'latin1')
  } catch {
    return ''
  }
}
