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

export function usageError(message: string): CommandError {
  return new CommandError(EXIT.usage, message)
}
