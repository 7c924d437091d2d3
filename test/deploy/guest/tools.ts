import { execFile, spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { promisify } from 'node:util'

/** The timeout of a test or a hook. It only ends a hang. */
export const GUEST_MS_MAX = 3_600_000

/** Returns the path of a file that the script `install` made. */
export function installed(name: 'disk' | 'kernel' | 'initrd' | 'node.tar' | 'haproxy.tar' | 'pause.tar'): string {
  return resolve(process.env.GUEST_DIR ?? '', name)
}

/** Returns whether the tests are skipped, and prints why. They are never skipped in CI on x64. */
export function skipsGuest(): boolean {
  const isX64 = process.platform === 'linux' && process.arch === 'x64'
  if (isX64 && process.env.CI) return false
  const missing = [
    ...(isX64 ? [] : ['Linux on x64']),
    ...['qemu-system-x86_64', 'buildah', 'mkfs.ext4', 'ssh'].filter((name) => spawnSync(name, ['--help']).error),
    ...(existsSync(installed('disk')) ? [] : ['GUEST_DIR']),
  ]
  if (missing.length > 0) {
    console.warn(`The tests in a guest are skipped. Missing: ${missing.join(', ')} (see docs/contributing/README.md)`)
  }
  return missing.length > 0
}

/** Runs a program on the host, and returns its output. It must succeed. */
export async function onHost(program: string, ...args: string[]): Promise<string> {
  // The variables of `npm test` describe the checkout, and must not reach an npm that runs elsewhere.
  const inherited = Object.entries(process.env).filter(
    ([name]) => !/^(VITEST|npm_(?!config_(registry|userconfig)$))/.test(name),
  )
  const options = { env: Object.fromEntries(inherited), timeout: GUEST_MS_MAX }
  const { stdout } = await promisify(execFile)(program, args, options).catch((error) => {
    throw new Error(`${error.message}\n${error.stdout}`)
  })
  return stdout.trim()
}
