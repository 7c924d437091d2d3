import { EXIT } from '../../../cli/exit.ts'
import { launchOf } from '../../../cli/launch.ts'
import { type ConfigFlags, inspectFlags } from '../../../cli/load-config.ts'
import { printFailure } from '../../../cli/report-error.ts'

/** Reports every problem of the configuration and of the files that it names. Warnings do not change the exit code. */
export async function configCheck(flags: ConfigFlags & { files: boolean }): Promise<number> {
  const loaded = inspectFlags(flags)
  const { config, problems, warnings, knowsDataDirectory } = loaded
  if (flags.files) {
    const { checkDataDirectory, checkFiles } = await import('../../../node/check-files.ts')
    const { checkStored } = await import('../../../node/check-stored.ts')
    if (knowsDataDirectory) problems.push(...(await checkDataDirectory(config.node.data)))
    if (problems.length === 0) problems.push(...(await checkStored(loaded, launchOf(flags), warnings)))
    problems.push(...(await checkFiles(config, warnings)))
  }
  printWarnings(warnings)
  if (problems.length > 0) {
    printFailure(problems.join('\n'))
    return EXIT.usage
  }
  process.stdout.write('The configuration is valid.\n')
  return EXIT.ok
}

/** Prints to standard error, so that the output of the command stays parseable. */
export function printWarnings(warnings: readonly string[]): void {
  for (const warning of warnings) printFailure(`warning: ${warning}`)
}
