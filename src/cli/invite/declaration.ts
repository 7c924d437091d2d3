import type { Command } from '../../command/commander.ts'
import { collect, examples, integerBetween, withConfig } from '../../command/common-options.ts'
import { topCommand } from '../../command/top-commands.ts'
import { CERTIFICATE_FILES } from '../../features/certificates/cli/file-names.ts'

export function declareInvite(program: Command) {
  return withConfig(topCommand(program, 'invite', 'Node', 20))
    .description("Create the file from which a new node joins, with this node's settings and those of --set.")
    .argument('<host>', 'DNS name or IP address of the new machine, which also names the node')
    .option('--out <file>', 'file to create (default: HOST.invite)')
    .option(
      '--local <offset>',
      'run the node on this machine, with all ports this much higher',
      integerBetween(1, 60_000),
    )
    .option('--tls-name <host>', 'a further DNS name or IP address for its certificate; may be repeated', collect)
    .option('--ca <file>', `certificate of the CA (default: ${CERTIFICATE_FILES.serverCa} beside this node's)`)
    .option('--ca-key <file>', 'private key of the CA (default: NAME-key.pem beside its certificate)')
    .option('--cert <file>', 'give the node this certificate, instead of issuing one')
    .option('--key <file>', 'private key of --cert (default: NAME-key.pem beside it)')
    .option('--copy-key', "where no certificate can be issued, copy this node's, with its private key")
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq invite beta -c flockmq.yml',
        'flockmq invite gamma --tls-name 203.0.113.7 --set node.zone=west',
        'flockmq invite beta --local 10',
      ),
    )
}
