/** Process exit codes. `flockmq --help` lists them. */
export const EXIT = {
  ok: 0,
  /** The command failed, for example on a port in use, an unwritable directory or a shutdown timeout. */
  failed: 1,
  /** Invalid command line or configuration. Nothing was done. */
  usage: 2,
  /** No running node was found. */
  notRunning: 3,
  /**
   * The exit code for a node that responded but is not fully healthy. What that means depends on the command: see
   * `flockmq --help`.
   */
  notReady: 4,
} as const

/** An expected failure: the command prints the message on standard error and exits with `exitCode`. */
export class CommandError extends Error {
  override name = 'CommandError'
  readonly exitCode: number

  constructor(exitCode: number, message: string, options?: ErrorOptions) {
    super(message, options)
    this.exitCode = exitCode
  }
}

/**
 * Calls `exit` once the output so far has left the process, and immediately if none is pending. A pipe takes only 64 KiB,
 * and Node.js drops the rest when the process exits.
 */
export function afterOutput(exit: () => void): void {
  const flush = (stream: NodeJS.WriteStream, next: () => void): void => {
    if (stream.writableLength === 0) next()
    else stream.write('', () => next())
  }
  flush(process.stdout, () => flush(process.stderr, exit))
}

/** Ends a command without losing its output. Commands call this instead of `process.exit`. */
export function exitAfterOutput(code: number): void {
  afterOutput(() => process.exit(code))
}

export function usageError(message: string): CommandError {
  return new CommandError(EXIT.usage, message)
}
