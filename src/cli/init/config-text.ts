import { resolve } from 'node:path'
import { Document, isMap, isScalar } from 'yaml'
import { CERTIFICATE_FILES, keyFileOf } from '../../features/certificates/cli/file-names.ts'
import { type ConfigPlan, DEFAULT_PORTS, type Ports } from './plan.ts'

export const FILE_NAMES = {
  token: 'api-token',
  secret: 'cluster-secret',
  cert: CERTIFICATE_FILES.server,
  key: keyFileOf(CERTIFICATE_FILES.server),
  ca: CERTIFICATE_FILES.serverCa,
  caKey: keyFileOf(CERTIFICATE_FILES.serverCa),
} as const

export interface InitialSettings {
  /**
   * The directory in which the new node is set up. The path must be absolute, so that the generated configuration works
   * from any working directory.
   */
  directory: string
  /** The gossip addresses through which the new node finds its cluster. Empty if it runs alone. */
  seeds: readonly string[]
  /** If true, the listener without TLS is open to other machines too. */
  plaintext: boolean
  user: string
  passwordHash: string
}

export const BACKEND_ROLE = 'backend'
export const DEVICE_ROLE = 'device'

/** Returns the text of the configuration file that `flockmq init` writes. */
export function configText(
  { directory, seeds, plaintext, user, passwordHash }: InitialSettings,
  { node, data, gossipHost, wildcard, ports }: ConfigPlan,
): string {
  const port = (name: keyof Ports) => (node === null && ports[name] === DEFAULT_PORTS[name] ? undefined : ports[name])
  const onlyPort = (name: keyof Ports) => (port(name) === undefined ? undefined : { port: port(name) })
  const pathOf = (name: string) => literal(resolve(directory, name))
  const pem = () => ({ cert: pathOf(FILE_NAMES.cert), key: pathOf(FILE_NAMES.key) })
  const isCluster = seeds.length > 0
  const document = new Document({
    node: { name: node?.name, data: pathOf(data) },
    cluster: {
      secretFile: pathOf(FILE_NAMES.secret),
      host: gossipHost,
      ...(isCluster && { port: port('gossip'), seeds, expect: seeds.length }),
    },
    rpc: onlyPort('rpc'),
    mqtt: {
      listeners: {
        tls: { type: 'tls', host: wildcard, port: port('tls'), tls: pem() },
        tcp: plaintext ? { host: wildcard, port: port('tcp') } : onlyPort('tcp'),
        ws: onlyPort('ws'),
      },
    },
    api: { port: port('api'), tokenFile: pathOf(FILE_NAMES.token), host: wildcard, tls: pem() },
    tenants: { default: { overlappingSubscriptions: 'copy-each' } },
    plugins: {
      auth: 'builtin',
      authBuiltin: {
        firstUser: { name: literal(user), passwordHash, backendRole: BACKEND_ROLE, deviceRole: DEVICE_ROLE },
      },
    },
  })
  document.commentBefore =
    ' Written by `flockmq init`. Omitted keys have their defaults, which `flockmq config example` lists.\n' +
    ' After a change, run `flockmq config reload -c FILE`.'
  const comments = {
    'cluster.host':
      'Where the node listens for other nodes, which need the secret. Add one with `flockmq invite HOST`.',
    'cluster.expect':
      'The cluster first forms when this many nodes see each other. Do not change the number when you add nodes.',
    ...(plaintext
      ? {
          'mqtt.listeners.tcp':
            'Passwords travel in clear text on this listener. On an untrusted network, use TLS instead.',
        }
      : { 'mqtt.listeners.tls': 'The default listeners without TLS stay open too, on loopback only.' }),
    'tenants.default.overlappingSubscriptions': 'Sends one copy per subscription identifier, as Node-RED needs.',
    'plugins.authBuiltin.firstUser': 'Created at the first start. Change it here, or with `flockmq users`.',
    'plugins.authBuiltin.firstUser.backendRole': 'A user role that allows #.',
    'plugins.authBuiltin.firstUser.deviceRole':
      'A user role that publishes to devices/%u/# and subscribes to commands/%u/#.',
  }
  for (const [key, comment] of Object.entries(comments)) addComment(document, key.split('.'), comment)
  return document.toString({ lineWidth: 0 })
}

/** Escapes `${`, so that the configuration loader does not treat it as the start of a variable reference. */
export function literal(text: string): string {
  return text.replaceAll('${', () => '$${')
}

/** Puts a comment above a key, if the document has that key. */
function addComment(document: Document, path: readonly string[], comment: string): void {
  const parent = document.getIn(path.slice(0, -1))
  for (const { key } of isMap(parent) ? parent.items : []) {
    if (isScalar(key) && key.value === path.at(-1)) key.commentBefore = ` ${comment}`
  }
}
