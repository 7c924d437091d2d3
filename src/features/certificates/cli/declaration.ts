import type { Command } from '../../../command/commander.ts'
import { collect, examples, integerBetween } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT } from '../../../command/typed-names.ts'
import { VALID_DAYS } from '../pki/validity.ts'
import { CERTIFICATE_FILES } from './file-names.ts'

const { serverCa, deviceCa, server } = CERTIFICATE_FILES
const CA_KEY = ['--ca-key <file>', 'private key of the CA (default: NAME-key.pem beside its certificate)'] as const
const RSA = ['--rsa', 'create an RSA key, even if that of the CA is not one'] as const
const OUT = 'file for the certificate; the key is written beside it, as NAME-key.pem'

export function declareCerts(program: Command) {
  const certs = topCommand(program, 'certs', 'Configuration and help', 20)
    .description('Create a CA, and issue, renew and revoke certificates. Only revocation needs a running node.')
    .addHelpText('after', examples('flockmq certs create-ca', 'flockmq certs issue-server mqtt.example.net'))
  const add = (verb: string, description: string, days: number | string, ...usage: string[]) =>
    certs
      .command(verb)
      .description(description)
      .option('--days <days>', `days until it expires (default: ${days})`, integerBetween(1, VALID_DAYS.max))
      .option('--json', 'print JSON')
      .addHelpText('after', examples(...usage.map((line) => `flockmq certs ${verb} ${line}`.trim())))

  const createCa = add(
    'create-ca',
    'Create a certificate authority for servers, or for devices.',
    VALID_DAYS.authority,
    '',
    '--devices',
  )
    .option('--devices', 'create a CA for device certificates')
    .option('--rsa', 'use RSA instead of ECDSA, also for the certificates that it issues')
    .option('--out <file>', `${OUT} (default: ${serverCa} or ${deviceCa})`)
  const issueServer = add(
    'issue-server',
    'Issue a certificate for listeners, api.tls and rpc.tls.',
    VALID_DAYS.server,
    'mqtt.example.net 10.0.0.1',
    'n4.example.net --out n4.pem',
  )
    .argument('<host...>', 'DNS names and IP addresses that clients connect to')
    .option('--ca <file>', 'certificate of the CA', serverCa)
    .option(...CA_KEY)
    .option(...RSA)
    .option('--out <file>', OUT, server)
  const issueDevice = add(
    'issue-device',
    'Issue a client certificate.',
    VALID_DAYS.device,
    'sensor-1 --tenant acme --role device',
  )
    .argument('<user>', 'NAME or TENANT/NAME; the name is stored as CN')
    .option('--tenant <tenant>', 'tenant, stored as O; with this option, the user name may contain /')
    .option('--role <name>', 'user role, stored as OU')
    .option('--ca <file>', 'certificate of the CA', deviceCa)
    .option(...CA_KEY)
    .option(...RSA)
    .option('--out <file>', `${OUT} (default: USER.pem)`)
    .option(...EXACT)
  const renew = add(
    'renew',
    'Renew server or device certificates in place, with the same keys.',
    'as many as before',
    server,
    `${server} --add-host 10.0.0.4`,
  )
    .argument('<file...>', 'certificate files')
    .option('--add-host <host>', 'a further DNS name or IP address; may be repeated', collect)
    .option('--ca <file>', `certificate of the CA (default: ${serverCa} or ${deviceCa}, beside the file or here)`)
    .option(...CA_KEY)
  return { certs, createCa, issueServer, issueDevice, renew }
}
