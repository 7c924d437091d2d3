import { type Command, Option } from '../../command/commander.ts'
import { collect, examples } from '../../command/common-options.ts'
import { topCommand } from '../../command/top-commands.ts'

export function declareInit(program: Command) {
  return topCommand(program, 'init', 'Node', 10)
    .description(
      'Create a configuration for a LAN or a cluster, with TLS, secrets and a first user. Overwrites no file.',
    )
    .argument('[directory]', 'directory for the files; created if it does not exist', '.')
    .option('--cluster <hosts>', 'the first nodes of a cluster, as host or host:port, separated by commas', collect)
    .option('--user <name>', 'name of the first MQTT user: NAME or TENANT/NAME', 'admin')
    .option('--stdin', "read the user's password from standard input, instead of generating one")
    .option('--plaintext', 'also accept MQTT without TLS from other machines, which sends passwords in clear text')
    .option('--tls', 'create a CA and a server certificate, and accept only TLS from other machines (the default)')
    .option('--tls-name <host>', 'a further DNS name or IP address of the broker; may be repeated', collect)
    .option('--rsa', 'use RSA instead of ECDSA, for devices that need it')
    .option('--data <directory>', 'data directory to name in the configuration (default: data beside the files)')
    .addOption(
      new Option('--join <file>', 'write the files of a node that `flockmq invite` has invited').conflicts([
        'cluster',
        'user',
        'stdin',
        'plaintext',
        'tls',
        'tlsName',
        'rsa',
      ]),
    )
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq init',
        'flockmq init broker --tls-name mqtt.example.net',
        'flockmq init demo --cluster 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003',
        'flockmq init /srv/flockmq --cluster 10.0.0.1,10.0.0.2,10.0.0.3',
        'flockmq init /etc/flockmq --join beta.invite --data /var/lib/flockmq',
      ),
    )
}
