/** Runs command lines as a user or a container would, with `flockmq` on the PATH. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { shellQuote } from '../../../src/base/text/shell-quote.ts'
import { builtMain } from '../../support/build.ts'
import { type CliProcess, spawnCommand } from './run-cli.ts'

/** Installs the built program as `flockmq` under `directory`, and returns a PATH that finds it. */
export async function flockmqOnPath(directory: string): Promise<string> {
  const bin = join(directory, 'bin')
  mkdirSync(bin)
  const command = [process.execPath, await builtMain()].map(shellQuote).join(' ')
  writeFileSync(join(bin, 'flockmq'), `#!/bin/sh\nexec ${command} "$@"\n`, { mode: 0o755 })
  return `${bin}${delimiter}${process.env.PATH}`
}

export function spawnShell(line: string, env: Record<string, string>, prefix: readonly string[] = []): CliProcess {
  return spawnCommand(['sh', '-c', line], { env, prefix })
}
