import type { Command } from 'commander'
import { examples } from '../../../../cli/common-options.ts'

export function addSalvage(program: Command, finish: (exitCode: number) => void): void {
  program
    .command('salvage')
    .description(
      'Turn a damaged data directory into a backup and a list of what is missing. The directory is only read.',
    )
    .argument('<directory>', 'data directory of a stopped node, or a store that was set aside')
    .argument('<file>', 'backup file to create; the list is written to <file>.report.txt')
    .option('--scratch <directory>', "where to keep a temporary copy of the data (default: the backup's directory)")
    .option('--quiet', 'print no progress')
    .option('--json', 'print the summary as JSON')
    .addHelpText(
      'after',
      examples('flockmq salvage /var/lib/flockmq salvaged.backup', 'flockmq restore salvaged.backup'),
    )
    .action(async (directory, file, flags) => finish(await (await import('./run.ts')).salvage(directory, file, flags)))
}
