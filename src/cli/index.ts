import { CommanderError } from '../command/commander.ts'
import { EXIT, exitAfterOutput } from '../command/exit.ts'
import { describeFailure, printFailure } from '../command/report-error.ts'
import { notifyParent } from './daemon.ts'
import { resolveHelpFlags } from './help-flags.ts'
import { createProgram } from './program.ts'
import { refuseUnknownCommand } from './unknown-command.ts'

export { EXIT, exitAfterOutput }

/** Runs one command line; resolves with the exit code. */
export async function run(args: readonly string[]): Promise<number> {
  let exitCode: number = EXIT.ok
  try {
    const program = createProgram((code) => {
      exitCode = code
    })
    const resolved = resolveHelpFlags(program, args)
    refuseUnknownCommand(program, resolved)
    await program.parseAsync(resolved, { from: 'user' })
    return exitCode
  } catch (error) {
    // The argument parser (Commander) has already printed its own message. It throws for usage errors, but also after a
    // successful --help or --version.
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage
    const failure = describeFailure(error)
    printFailure(failure.message)
    await notifyParent({ type: 'failed', ...failure })
    return failure.exitCode
  }
}
