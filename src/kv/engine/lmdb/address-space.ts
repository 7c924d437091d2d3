import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'

const GIB = 1024 ** 3

/** Throws if the process may not map the database in `path`. The native code would crash without a message. */
export function requireAddressSpace(path: string, mapBytes: number): void {
  const limit = numberIn('/proc/self/limits', /^Max address space\s+(\d+)/m)
  if (limit === null) return
  const usedBytes = (numberIn('/proc/self/status', /^VmSize:\s+(\d+) kB/m) ?? 0) * 1024
  const fileBytes = statSync(join(path, 'data.mdb'), { throwIfNoEntry: false })?.size ?? 0
  const neededBytes = usedBytes + Math.max(mapBytes, fileBytes)
  if (neededBytes <= limit) return
  throw new Error(
    `LMDB needs ${Math.ceil(neededBytes / GIB)} GiB of address space, but this process is limited to ${(limit / GIB).toFixed(1)} GiB; ` +
      'remove that limit (ulimit -v, LimitAS), which does not measure memory use',
  )
}

function numberIn(file: string, pattern: RegExp): number | null {
  try {
    const match = pattern.exec(readFileSync(file, 'utf8'))
    return match === null ? null : Number(match[1])
  } catch {
    return null
  }
}
