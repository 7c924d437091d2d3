import { createHash } from 'node:crypto'
import { createSecureContext, type SecureContext } from 'node:tls'
import { BrokerError, errorMessage } from '../base/errors.ts'
import { PEM_BYTES_MAX, readBoundedFile } from '../base/io/bounded-read.ts'
import type { HttpEnvironment } from '../base/io/http-environment.ts'
import { systemCas } from '../base/io/system-cas.ts'
import type { OptionValues } from '../base/option.ts'
import type { TLS_OPTIONS } from './options.ts'

/** The options of `tls.connect` for a connector's connection to its remote system. */
export interface ClientTls {
  secureContext: SecureContext
  servername?: string
  rejectUnauthorized: boolean
}

const CONTEXTS_MAX = 32
/**
 * The recently used TLS contexts, by a hash of their certificates and key. Parsing the system's CAs blocks the node for
 * tens of milliseconds, which is too long to repeat for every attempt to connect.
 */
const contexts = new Map<string, SecureContext>()

/** Reads and checks a connector's TLS files. Drivers call it for every connection, which picks up renewed certificates. */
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
  if (options.serverName !== null) tls.servername = options.serverName
  return tls
}

type Pems = Partial<Record<'ca' | 'cert' | 'key', string>>

async function readPem(name: keyof Pems, path: string): Promise<string> {
  let pem: string
  try {
    pem = String(await readBoundedFile(path, PEM_BYTES_MAX))
  } catch (error) {
    throw new BrokerError('UNAVAILABLE', `Cannot read tls.${name}: ${errorMessage(error)}`)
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
  contexts.delete(hash)
  contexts.set(hash, context)
  if (contexts.size > CONTEXTS_MAX) contexts.delete(contexts.keys().next().value!)
  return context
}
