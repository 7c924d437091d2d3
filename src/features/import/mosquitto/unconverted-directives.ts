import type { Conversion, NoteKind } from '../conversion.ts'
import { type Directive, flagOf } from './directives.ts'

/**
 * A note in the import report for mosquitto directives that have no FlockMQ equivalent. If `when` is set, the directive
 * is a boolean, and the note applies only if it has that value.
 */
type DirectiveNote = readonly [names: RegExp, kind: NoteKind, text: string, when?: boolean]

const NOTES: readonly DirectiveNote[] = [
  [/^allow_zero_length_clientid$/, 'permissive', 'a client without an id is given one', false],
  [/^clientid_prefixes$/, 'permissive', 'any client id is accepted'],
  [/^accept_protocol_versions$/, 'permissive', 'all versions are accepted; see the tenant setting mqtt31Enabled'],
  [/^bridge_ciphers/, 'permissive', "Node.js's default cipher suites are used"],
  [/^bridge_tls_version$/, 'permissive', 'the bridge accepts TLS 1.2 and 1.3'],
  [/^bridge_require_ocsp$/, 'permissive', 'the bridge does not check OCSP', true],
  [/^upgrade_outgoing_qos$/, 'unconverted', 'a message is never delivered above its own QoS', true],
  [/^round_robin$/, 'unconverted', 'each connection attempt starts with the first address', true],
  [
    /^try_private$/,
    'unconverted',
    "the connector always tries mosquitto's bridge protocol first, and reconnects as an ordinary client if refused",
    false,
  ],
  [/^disable_client_cert_date_checks$/, 'unconverted', 'expired certificates are refused', true],
  [
    /^allow_duplicate_messages$/,
    'unconverted',
    'a client gets one copy per subscription identifier, so an MQTT 3.x client gets one',
  ],
  [/^(listener_)?auto_id_prefix$/, 'unconverted', 'assigned client ids have a fixed form'],
  [/^use_identity_as_username$/, 'unconverted', 'it has no effect without a TLS listener', true],
  [/^psk_file$/, 'unconverted', 'FlockMQ has no TLS-PSK'],
  [/^http_dir$/, 'unconverted', 'listeners serve no files'],
  [/^(plugin_opt_|auth_opt_|auth_plugin_deny)/, 'unconverted', 'this option of a mosquitto plugin has no equivalent'],
  [/^(idle_timeout|threshold|local_cleansession|bridge_\w+)$/, 'unconverted', 'it has no effect on the connector'],
  [/^local_(clientid|username|password)$/, 'unneeded', 'a connector needs no local login'],
  [/^(log_\w+|connection_messages|websockets_log_level)$/, 'unneeded', 'logging is configured under "log"'],
  [/^(pid_file|user)$/, 'unneeded', 'set this in the service manager, such as systemd'],
  [/^autosave_/, 'unneeded', 'FlockMQ stores each change before it acknowledges it'],
  [/^check_retain_source$/, 'unneeded', 'there is no ACL'],
  [
    /^(set_tcp_nodelay|dhparamfile|websockets_headers_size|packet_buffer_size|retry_interval)$/,
    'unneeded',
    'not tunable',
  ],
]

/** Adds a note to the import report for the mosquitto directives that were not converted. */
export function reportUnconverted(directives: readonly Directive[], conversion: Conversion): void {
  for (const directive of directives) {
    if (directive.handled) continue
    const [
      ,
      kind = 'unconverted',
      text = 'the directive is unknown to the importer, or has no effect at this position in the file',
      when,
    ] = NOTES.find(([names]) => names.test(directive.name)) ?? []
    if (when === undefined || flagOf(directive) === when) conversion.note(kind, directive, text)
  }
}
