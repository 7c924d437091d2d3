import { CommanderError } from 'commander'
import { notifyParent } from './daemon.ts'
import { EXIT } from './exit.ts'
import { createProgram } from './program.ts'
import { describeFailure, printFailure } from './report-error.ts'

/** Runs one command line; resolves with the exit code. */
export async function run(args: readonly string[]): Promise<number> {
  let exitCode: number = EXIT.ok
  try {
    await createProgram((code) => {
      exitCode = code
    }).parseAsync(args, { from: 'user' })
    return exitCode
  } catch (error) {
    // Commander has already printed its message. It also throws after --help and --version.
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage
    const failure = describeFailure(error)
    printFailure(failure.message)
    await notifyParent({ type: 'failed', ...failure })
    return failure.exitCode
  }
}
