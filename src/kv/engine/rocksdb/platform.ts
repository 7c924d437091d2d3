import { readFileSync } from 'node:fs'
import type Binding from 'rocksdb/binding.js'
import { BrokerError } from '../../../base/errors.ts'

/**
 * The CPU features that this machine needs in order to run the prebuilt RocksDB binary, which is compiled for AMD Zen
 * and later (`-march=znver1`).
 */
const FLAGS = ['avx2', 'bmi2', 'fma', 'movbe']

export interface Platform {
  name: string
  arch: string
  /** The CPU's feature flags; undefined if unknown. */
  flags: readonly string[] | undefined
  /** The glibc version, such as `2.36`. Null without glibc, and undefined if it was not checked, which is slow. */
  glibc?: string | null
  /** The error message of a failed attempt to load the RocksDB binary. */
  loadError?: string
}

/**
 * Loads RocksDB, or throws STORAGE_FAILED with what this machine lacks.
 *
 * The CPU is checked first, because on a missing instruction the binary kills the process without any message.
 */
export async function loadBinding(): Promise<typeof Binding> {
  const { platform: name, arch } = process
  const flags = name === 'linux' ? cpuFlags() : undefined
  const lacking = missingRequirement({ name, arch, flags })
  if (lacking !== null) throw unsupported(lacking)
  try {
    return (await import('rocksdb/binding.js')).default
  } catch (cause) {
    const [message] = (cause as Error).message.split('\n', 1)
    const reason = missingRequirement({ name, arch, flags, glibc: glibcVersion(), loadError: (cause as Error).message })
    throw unsupported(reason ?? `its binary does not load here (${message})`, cause)
  }
}

/** Returns one sentence on why RocksDB does not run on this machine, or null if it does. */
export async function whyUnsupported(): Promise<string | null> {
  try {
    await loadBinding()
    return null
  } catch (error) {
    return (error as Error).message
  }
}

/**
 * Returns why the prebuilt RocksDB binary cannot run on a platform, or null if it can. The text completes the message
 * "Cannot use RocksDB: ".
 */
export function missingRequirement({ name, arch, glibc, flags, loadError = '' }: Platform): string | null {
  const target = `${name}-${arch}`
  if (target === 'darwin-arm64') return null
  if (target !== 'linux-x64') return `there is no prebuilt binary for ${target}`
  const missing = FLAGS.filter((flag) => flags !== undefined && !flags.includes(flag))
  if (missing.length > 0) return `its binary needs a processor with ${missing.join(', ')}`
  if (glibc === null) return 'its binary for Linux needs glibc, and this system has another C library'
  const [major = 2, minor = 34] = glibc === undefined ? [] : glibc.split('.', 2).map(Number)
  const isOld = major < 2 || (major === 2 && minor < 34)
  if (isOld) return `its binary needs glibc 2.34 or newer, and this system has ${glibc}`
  if (/(GLIBCXX|CXXABI)_[\d.]+' not found/.test(loadError))
    return "its binary needs GLIBCXX 3.4.30 (the libstdc++ of GCC 12), and this system's libstdc++ is older"
  return null
}

function unsupported(reason: string, cause?: unknown): BrokerError {
  const message =
    `Cannot use RocksDB: ${reason}. It runs on linux-x64 (glibc 2.34, GLIBCXX 3.4.30, AVX2, FMA) and darwin-arm64 ` +
    '(macOS 13.4). Elsewhere, use store.engine=lmdb with a new data directory'
  return new BrokerError('STORAGE_FAILED', message, { cause })
}

function glibcVersion(): string | null {
  const report = process.report.getReport() as { header?: { glibcVersionRuntime?: string } }
  return report.header?.glibcVersionRuntime ?? null
}

function cpuFlags(): string[] | undefined {
  try {
    return /^flags\s*:(.*)$/m.exec(readFileSync('/proc/cpuinfo', 'utf8'))?.[1]?.trim().split(' ')
  } catch {
    return undefined
  }
}
