// Without a terminal, SIGHUP requests a reload. Ignore it until `start` has read the configuration and handles it. This
// comes before all imports, because loading them takes most of the time until then.
if (process.argv[2] === 'start' && !process.argv.includes('--daemon') && !process.stdout.isTTY)
  process.on('SIGHUP', () => {})

// An older Node.js may fail while it loads the program, with an error that does not name the cause.
const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
if (major < 26 || (major === 26 && minor < 15))
  console.error(
    `Warning: FlockMQ needs Node.js 26.15 or later, and may fail on this version (${process.versions.node}).`,
  )

const { cacheCompiledCode } = await import('./cli/compile-cache.ts')
cacheCompiledCode(process.argv[2])
const { EXIT, exitAfterOutput, run } = await import('./cli/index.ts')

// The `flockmq` command starts through /bin/sh, which may drop environment variables with `-` or `.` in their names. To
// preserve them, deploy/package/launcher.sh encodes them into a single variable. Restore them from it.
for (const entry of Buffer.from(process.env.LAUNCHER_FLOCKMQ_VARIABLES ?? '', 'base64')
  .toString()
  .split('\0')) {
  const at = entry.indexOf('=')
  if (at > 0) process.env[entry.slice(0, at)] = entry.slice(at + 1)
}
delete process.env.LAUNCHER_FLOCKMQ_VARIABLES

// A broken pipe is not an error: a reader such as `head` may exit early.
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code !== 'EPIPE') throw error
  exitAfterOutput(EXIT.ok)
})
// A failure of standard error cannot be reported, and must not change the exit code.
process.stderr.on('error', () => {})

const exitCode = await run(process.argv.slice(2))
// Exit explicitly: after a shutdown timeout, open handles would keep the event loop running.
exitAfterOutput(exitCode)
