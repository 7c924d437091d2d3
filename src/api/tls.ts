import type { Server as HttpServer } from 'node:http'
import { Server } from 'node:tls'
import type { Clock } from '../base/clock.ts'
import type { Logger } from '../base/logging.ts'
import { tlsPolicy } from '../base/tls-policy.ts'
import { type Credentials, loadCredentials, type PemFiles, watchCertificates } from '../mqtt/listener/certificates.ts'

interface Tls {
  credentials: Pick<Credentials, 'cert' | 'key'> & ReturnType<typeof tlsPolicy>
  /** Changed files are used from then on; the returned function ends that. */
  watch(server: HttpServer): () => void
}

/** The certificate of the HTTP side; null: it has none. Rejects with CONFIG_INVALID where the files are of no use. */
export async function openTls(options: { tls: Omit<PemFiles, 'ca'>; clock: Clock; log: Logger }): Promise<Tls | null> {
  const { tls, clock, log: logger } = options
  if (tls.cert === null) return null
  const files = { ...tls, ca: null }
  const { cert, key, stamp } = await loadCredentials('api', files)
  const policy = tlsPolicy(process.versions.openssl)
  return {
    credentials: { cert, key, ...policy },
    watch: (server) => {
      return watchCertificates(files, stamp, { name: 'api', clock, logger }, async () => {
        const { cert, key } = await loadCredentials('api', files)
        if (server instanceof Server) server.setSecureContext({ cert, key, ...policy })
      })
    },
  }
}
