import { createSecureContext } from 'node:tls'
import { BrokerError, errorMessage } from '../base/errors.ts'
import { PEM_BYTES_MAX, readBoundedFile } from '../base/io/bounded-read.ts'
import type { OptionValues } from '../base/option.ts'
import type { TLS_OPTIONS } from './options.ts'

/** The options of `tls.connect` for a connector's connection to its remote system. */
export interface ClientTls {
  ca?: Buffer
  cert?: Buffer
  key?: Buffer
  servername?: string
  rejectUnauthorized: boolean
}

/** Reads and checks a connector's TLS files. Drivers call it for every connection, which picks up renewed certificates. */
export async function loadTls(options: OptionValues<typeof TLS_OPTIONS>): Promise<ClientTls> {
  const tls: ClientTls = { rejectUnauthorized: options.verify }
  if (options.serverName !== null) tls.servername = options.serverName
  for (const name of ['ca', 'cert', 'key'] as const) {
    const path = options[name]
    if (path === null) continue
    const pem = await readBoundedFile(path, PEM_BYTES_MAX).catch((error) => {
      throw new BrokerError('UNAVAILABLE', `Cannot read tls.${name}: ${errorMessage(error)}`)
    })
    if (!pem.includes('-----BEGIN ')) throw new BrokerError('UNAVAILABLE', `tls.${name} is not a PEM file: ${path}`)
    tls[name] = pem
  }
  try {
    if (tls.cert !== undefined) createSecureContext(tls)
  } catch (error) {
    throw new BrokerError('UNAVAILABLE', `Cannot use tls.cert with tls.key: ${errorMessage(error)}`)
  }
  return tls
}
