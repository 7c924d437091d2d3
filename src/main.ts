import { run } from './cli/index.ts'

// Restores the variables that the shell launcher would drop: see .build.js.
for (const entry of Buffer.from(process.env.LAUNCHER_FLOCKMQ_VARIABLES ?? '', 'base64')
  .toString()
  .split('\0')) {
  const at = entry.indexOf('=')
  if (at > 0) process.env[entry.slice(0, at)] = entry.slice(at + 1)
}
delete process.env.LAUNCHER_FLOCKMQ_VARIABLES

// The reader of a pipe may go away early, as `head` does: nothing is wrong then.
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code === 'EPIPE') process.exit(0)
  throw error
})

const exitCode = await run(process.argv.slice(2))
// A pipe takes 64 KiB at once: the rest waits for its reader, and would be cut off.
if (process.stdout.writableLength > 0) await new Promise((resolve) => process.stdout.write('', resolve))
// Not left to the event loop: after a stop that took too long it still holds what would not end.
process.exit(exitCode)
