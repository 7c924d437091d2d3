import { spawnSync } from 'node:child_process'

/** Runs a script. Its output goes to standard error, because `npm pack` prints its result on standard output. */
export function runNode(args: readonly string[], failure: string): void {
  if (spawnSync(process.execPath, args, { stdio: ['ignore', 2, 2] }).status !== 0) fail(failure)
}

export function fail(message: string): never {
  console.error(`Cannot build FlockMQ. ${message}`)
  process.exit(1)
}
