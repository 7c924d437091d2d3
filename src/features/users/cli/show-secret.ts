import { writeFileSync } from 'node:fs'
import { makeStdoutPrivate } from '../../../base/io/private-files.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { printFailure } from '../../../command/report-error.ts'

/**
 * Prints the output that holds a new secret. The summary goes to standard error, so that a script can capture the secret.
 * Unlike for other output, a closed pipe is an error.
 */
export function showSecret(output: string, summary: string): number {
  makeStdoutPrivate()
  try {
    writeFileSync(1, output)
  } catch (cause) {
    const problem = `its secret could not be printed: ${describeFileError(cause)}`
    throw new CommandError(EXIT.failed, `${summary}, but ${problem}. Generate another with the passwd command.`, {
      cause,
    })
  }
  printFailure(`${summary}. Save the secret now: it cannot be shown again.`)
  return EXIT.ok
}
