import type { Command } from '../../../command/commander.ts'
import { examples } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'

export function declareImport(program: Command) {
  const parent = topCommand(program, 'import', 'Configuration and help', 30)
    .description("Convert another broker's configuration and data, and list what could not be converted.")
    .addHelpText('after', examples('flockmq import mosquitto mosquitto.conf --out moved'))
  const add = (origin: string, description: string, file: string, ...lines: string[]) =>
    parent
      .command(origin)
      .description(description)
      .argument('<file>', `path of ${file}`)
      .requiredOption('--out <directory>', 'where to write flockmq.yml and the files that belong to it')
      .option('--root <directory>', 'look for absolute paths below this directory, such as the volumes of a container')
      .option('--force', 'overwrite the files of an earlier import')
      .option('--json', 'print JSON')
      .addHelpText('after', examples(...lines))
  const mosquitto = add(
    'mosquitto',
    'Convert the listeners, limits, bridges, users, ACLs, sessions and retained messages of mosquitto.',
    'mosquitto.conf',
    'flockmq import mosquitto /etc/mosquitto/mosquitto.conf --out moved',
    'flockmq import mosquitto mosquitto/config/mosquitto.conf --root . --out moved',
  )
  const bifromq = add(
    'bifromq',
    'Convert the configuration of BifroMQ 3 or 4.',
    'standalone.yml',
    'flockmq import bifromq conf/standalone.yml --out moved',
  )
  return { mosquitto, bifromq }
}
