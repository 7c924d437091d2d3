import { BrokerError } from '../base/errors.ts'
import { describeDenial, isDeniedFile } from '../base/io/permissions.ts'
import { escapeText } from '../base/text/escape.ts'
import { withOrdinaryPaths } from '../base/text/pinned-paths.ts'
import { CommandError, EXIT } from './exit.ts'

export interface Failure {
  exitCode: number
  /** Text for standard error: one line, or one line per configuration error. */
  message: string
}

/** Converts an error into an exit code and a message: one line for an expected error, the stack trace for a bug. */
export function describeFailure(error: unknown): Failure {
  withOrdinaryPaths(error)
  if (error instanceof CommandError) return { exitCode: error.exitCode, message: error.message }
  if (error instanceof BrokerError) return { exitCode: EXIT.failed, message: error.message }
  const { code, syscall, address, port } = error as NodeJS.ErrnoException & { address?: string; port?: number }
  if (syscall === 'listen' || syscall === 'getaddrinfo' || syscall === 'bind') {
    const place = port === undefined ? address : `${address}:${port}`
    return { exitCode: EXIT.failed, message: `Cannot listen on ${place}: ${listenReason(code)}` }
  }
  if (isDeniedFile(error)) return { exitCode: EXIT.failed, message: `Cannot use a file: ${describeDenial(error)}` }
  return { exitCode: EXIT.failed, message: error instanceof Error ? (error.stack ?? error.message) : String(error) }
}

function listenReason(code: string | undefined): string {
  const reasons: Record<string, string> = {
    EADDRINUSE: 'the address is already in use',
    EACCES: 'permission denied; ports below 1024 require privileges',
    EADDRNOTAVAIL: 'the address is not available on this machine',
    ENOTFOUND: 'host name not found',
  }
  return reasons[code ?? ''] ?? String(code)
}

/** Prints to standard error. Each line is prefixed with `flockmq:`, for terminals that several programs share. */
export function printFailure(message: string): void {
  process.stderr.write(
    message
      .split('\n')
      .map((line) => `flockmq: ${escapeText(line)}\n`)
      .join(''),
  )
}

/** Prints to standard error, so that the output of the command stays parseable. */
export function printWarnings(warnings: readonly string[]): void {
  for (const warning of warnings) printFailure(`warning: ${warning}`)
}
