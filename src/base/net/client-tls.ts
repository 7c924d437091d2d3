import { createHash } from 'node:crypto'
import { checkServerIdentity, createSecureContext, type SecureContext } from 'node:tls'
import { setBounded } from '../collections/bounded-map.ts'
import { BrokerError, errorMessage } from '../errors.ts'
import { PEM_BYTES_MAX, readRegularFile } from '../io/bounded-read.ts'
import { explainedMessage } from '../io/permissions.ts'
import type { OptionTable, OptionValues } from '../options/option.ts'
import { serverNameOf } from './dial.ts'
import type { HttpEnvironment } from './http-client.ts'
import { systemCas } from './system-cas.ts'

/** The TLS options of an outgoing connection. The files must exist on every node that connects. */
export const TLS_OPTIONS = {
  ca: {
    type: 'string',
    path: true,
    default: null,
    absent: "the system's CA certificates",
    sentence: "PEM file: CA certificates that sign the server's certificate.",
  },
  cert: {
    type: 'string',
    path: true,
    default: null,
    absent: 'no client certificate',
    sentence: 'PEM file: client certificate chain.',
  },
  key: {
    type: 'string',
    path: true,
    default: null,
    absent: 'no client certificate',
    sentence: 'PEM file: private key of the client certificate.',
  },
  serverName: {
    type: 'string',
    default: null,
    absent: 'the host name of the address',
    sentence: "Name or IP address expected in the server's certificate. A name is also sent with SNI.",
  },
  verify: { type: 'boolean', default: true, sentence: "Whether the server's certificate is verified." },
} as const satisfies OptionTable

/** The options of `tls.connect` for an outgoing connection. */
export interface ClientTls {
  secureContext: SecureContext
  servername?: string
  checkServerIdentity?: typeof checkServerIdentity
  rejectUnauthorized: boolean
}

const CONTEXTS_MAX = 32
/**
 * The recently used TLS contexts, by a hash of their certificates and key. Parsing the system's CAs blocks the node for
 * tens of milliseconds, which is too long to repeat for every attempt to connect.
 */
const contexts = new Map<string, SecureContext>()

/** Reads and checks the TLS files. Call it for every connection, to pick up renewed certificates. */
export async function loadTls(
  options: OptionValues<typeof TLS_OPTIONS>,
  environment?: HttpEnvironment,
): Promise<ClientTls> {
  const pems: Pems = {}
  for (const name of ['ca', 'cert', 'key'] as const) {
    if (options[name] !== null) pems[name] = await readPem(name, options[name])
  }
  if (options.verify) pems.ca ??= systemCas(environment?.variables ?? {})
  const tls: ClientTls = { secureContext: contextOf(pems), rejectUnauthorized: options.verify }
  const name = options.serverName
  if (name === null) return tls
  return {
    ...tls,
    servername: serverNameOf(name),
    checkServerIdentity: (_host, peer) => checkServerIdentity(name, peer),
  }
}

type Pems = Partial<Record<'ca' | 'cert' | 'key', string>>

async function readPem(name: keyof Pems, path: string): Promise<string> {
  let pem: string
  try {
    pem = String(await readRegularFile(path, PEM_BYTES_MAX))
  } catch (error) {
    throw new BrokerError('UNAVAILABLE', `Cannot read tls.${name}: ${explainedMessage(error)}`)
  }
  if (!pem.includes('-----BEGIN ')) throw new BrokerError('UNAVAILABLE', `tls.${name} is not a PEM file: ${path}`)
  return pem
}

function contextOf(pems: Pems): SecureContext {
  const hash = createHash('sha256').update(JSON.stringify(pems)).digest('base64')
  let context = contexts.get(hash)
  try {
    context ??= createSecureContext(pems)
  } catch (error) {
    throw new BrokerError('UNAVAILABLE', `Cannot use tls.cert with tls.key: ${errorMessage(error)}`)
  }
  setBounded(contexts, hash, context, CONTEXTS_MAX)
  return context
}
