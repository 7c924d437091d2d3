/** Turns the bundle into a command that starts Node.js with the right flags. */
import { chmodSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const IS_WINDOWS = process.platform === 'win32'
export const NODE_ON_WINDOWS = 'node --max-semi-space-size=32 --initial-heap-size=256'

/**
 * Returns the first lines of build/main.js: launcher.sh, inside a JavaScript comment. The shell takes the start of that
 * comment for an argument of `:`, which does nothing, and never reaches its end. Windows has no /bin/sh: there, npm
 * copies fixed flags from the shebang into its own launcher.
 */
export function launcher(): string {
  if (IS_WINDOWS) return `#!/usr/bin/env -S ${NODE_ON_WINDOWS}`
  return `#!/bin/sh\n':' //; : '\n/*'\n${readFileSync(join(import.meta.dirname, 'launcher.sh'), 'utf8')}*/`
}

/** The npm scripts run this file, which every system's shell finds. Windows cannot execute main.js. */
export function writeCommand(): void {
  chmodSync('build/main.js', 0o755)
  if (IS_WINDOWS) writeFileSync('build/flockmq.cmd', `@${NODE_ON_WINDOWS} "%~dp0main.js" %*\r\n`)
  else writeFileSync('build/flockmq', '#!/bin/sh\nexec "$(dirname "$0")/main.js" "$@"\n', { mode: 0o755 })
}
