import { BrokerError } from '../../../base/errors.ts'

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
