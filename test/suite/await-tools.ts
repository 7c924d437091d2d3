import { existsSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'

/**
 * Runs once before all tests. `.ci/run` installs the programs that tests use while `npm test` does its checks, and
 * removes the file in TOOLS_PENDING when it has finished.
 */
export default async function awaitTools(): Promise<void> {
  const pending = process.env.TOOLS_PENDING
  while (pending !== undefined && existsSync(pending)) await delay(250)
}
