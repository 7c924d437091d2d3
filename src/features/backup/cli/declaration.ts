import { type Command, Option } from '../../../command/commander.ts'
import { collect, examples, integerFrom, withNode } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'

export function declareBackup(program: Command) {
  const command = withNode(topCommand(program, 'backup', 'Backup', 10))
    .description('Back up a running cluster, or one tenant, to a file. The file holds secrets, unencrypted.')
    .argument('<file>', 'backup file to write, - for standard output, or a directory with --keep')
    .option(
      '--keep <count>',
      "write a timestamped file into the directory, and keep this many of the cluster's backups",
      integerFrom(1),
    )
    .option('--tenant <tenant>', 'back up only this tenant')
    .option('--no-history', 'leave out the messages of streams, and keep their definitions')
    .addOption(
      new Option(
        '--fallback <url>',
        'API of a node to continue on if the selected node fails; may be repeated (default: the other members)',
      ).argParser(collect),
    )
    .option('--timeout <seconds>', 'how long to retry without progress', integerFrom(1), 120)
    .option('--quiet', 'print no progress and no summary')
    .option('--json', 'print the summary as JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq backup cluster.backup',
        'flockmq backup /var/backups/flockmq --keep 7',
        'flockmq backup acme.backup --tenant acme',
        'flockmq backup - | gzip > cluster.backup.gz',
        'flockmq backup verify cluster.backup',
      ),
    )
  const verify = command
    .command('verify')
    .description('Check that a backup is complete and intact, and show what it contains. It needs no running node.')
    .argument('<file>', 'backup file to read, or - for standard input')
    .option('--record', 'report it to its running cluster as the last good backup, as after a backup to a pipe')
    .option('--quiet', 'print no progress')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples('flockmq backup verify cluster.backup', 'gunzip < cluster.backup.gz | flockmq backup verify -'),
    )
  const list = command
    .command('list')
    .description('List the backups in a directory, newest first, with their clusters. It needs no running node.')
    .argument('<directory>', 'directory with files named *.backup')
    .option('--json', 'print JSON')
    .addHelpText('after', examples('flockmq backup list /var/backups/flockmq'))
  return { create: command, verify, list }
}

export function declareRestore(program: Command) {
  return withNode(topCommand(program, 'restore', 'Backup', 20))
    .description('Restore a backup into a running cluster. After an interruption, run it again.')
    .argument('[file]', 'backup file to read, or - for standard input')
    .addOption(
      new Option(
        '--on-conflict <policy>',
        'what to do if a record already exists in the cluster with different content',
      )
        .choices(['fail', 'skip', 'replace'])
        .default('fail'),
    )
    .option('--dry-run', 'show what would be restored, with its tenants and API tokens, and change nothing')
    .option('--tenant <tenant>', 'restore only this tenant, even if its name was deleted and is in use again')
    .addOption(
      new Option(
        '--redirect-backlog <[tenant/]connector>',
        "keep the cluster's definition of this connector and give it the backup's backlog; may be repeated",
      ).argParser(collect),
    )
    .option('--start-connectors', 'run the connectors that were running, instead of restoring them paused')
    .option(
      '--publish-overdue',
      'publish overdue delayed messages instead of keeping them as dead letters; a second run repeats them',
    )
    .option('--keep-serving', "do not refuse the clients of the backup's tenants meanwhile; they can miss messages")
    .option('--cancel', 'give up unfinished restores and the wait of node.awaitRestore, and admit clients')
    .option('--timeout <seconds>', 'how long to retry without progress', integerFrom(1), 120)
    .option('--quiet', 'print no progress and no summary')
    .option('--json', 'print the summary as JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq restore cluster.backup --dry-run',
        'flockmq restore cluster.backup --tenant acme',
        'flockmq restore cluster.backup --on-conflict skip',
        'gunzip < cluster.backup.gz | flockmq restore -',
        'flockmq restore --cancel',
      ),
    )
}

export function declareSalvage(program: Command) {
  return topCommand(program, 'salvage', 'Backup', 30)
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
}
