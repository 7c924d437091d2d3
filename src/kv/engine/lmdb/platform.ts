import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { BrokerError } from '../../../base/errors.ts'

const GIB = 1024 ** 3

/** Loads LMDB. Throws STORAGE_FAILED if there is no working binary for this platform. */
export async function loadEnvironment(): Promise<typeof import('./environment.ts').openEnvironment> {
  try {
    return (await import('./environment.ts')).openEnvironment
  } catch (cause) {
    const [reason] = (cause as Error).message.split('\n', 1)
    const message =
      `Cannot use LMDB: its binary does not load here (${reason}). It runs on Linux (x64, arm64, arm) with ` +
      'glibc 2.34 and GLIBCXX 3.4.29, on Linux with musl (x64, arm64), on Windows (x64, arm64) and on macOS'
    throw new BrokerError('STORAGE_FAILED', message, { cause })
  }
}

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
