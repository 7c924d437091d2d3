import { spawnSync } from 'node:child_process'

/** Returns whether tests are skipped because one of their programs is missing, and prints which. CI never skips them. */
export function skipsWithout(...programs: string[]): boolean {
  if (process.env.CI) return false
  const missing = programs.filter((name) => spawnSync('sh', ['-c', 'command -v "$0"', name]).status !== 0)
  if (missing.length > 0)
    console.warn(`Tests are skipped. Missing: ${missing.join(', ')} (see docs/contributing/README.md)`)
  return missing.length > 0
}
