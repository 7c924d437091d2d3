/** Opens a file of users that a command validates first, and then reads again. */
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { BrokerError } from '../../../base/errors.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import type { Chunks } from '../files/lines.ts'

/** Maximum size of piped input, which is held in memory because it is read twice. */
const PIPE_BYTES_MAX = 256 * 1024 * 1024

/** Returns a function that reads the input from its start. */
export async function openTwice(file: string): Promise<() => Chunks> {
  if (file !== '-' && (await stat(file)).isFile()) return () => createReadStream(file)
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of file === '-' ? process.stdin : createReadStream(file)) {
    bytes += chunk.length
    if (bytes > PIPE_BYTES_MAX)
      throw new BrokerError('INVALID_ARGUMENT', 'Piped input is limited to 256 MiB: pass a file name instead')
    chunks.push(chunk)
  }
  return () => chunks
}

/** Converts an error about the file or its content to a usage error. Returns any other error unchanged. */
export function readFailure(verb: string, file: string, error: unknown): unknown {
  if (error instanceof BrokerError) return new CommandError(EXIT.usage, `Cannot ${verb} "${file}": ${error.message}`)
  if ((error as NodeJS.ErrnoException).syscall === undefined) return error
  return new CommandError(EXIT.usage, `Cannot read "${file}": ${describeFileError(error)}`)
}
