import { run } from './node/cli/index.ts'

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
