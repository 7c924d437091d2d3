import type { Server as HttpServer } from 'node:http'
import { Server } from 'node:tls'
import type { Logger } from '../base/logging.ts'
import type { Clock } from '../base/time/clock.ts'
import { CertificateReloader, type CertificatesInUse } from '../mqtt/listener/certificate-reloader.ts'
import type { Credentials, PemFiles } from '../mqtt/listener/certificates.ts'
import type { CertificateState } from '../mqtt/listener/contract.ts'
import { logTlsFailures } from '../rpc/tls/tls-failure.ts'
import { tlsPolicy } from '../rpc/tls/tls-policy.ts'

interface Tls {
  credentials: Pick<Credentials, 'cert' | 'key'> & ReturnType<typeof tlsPolicy>
  metrics: CertificateState
  /** Reloads the certificate whenever its files change. Returns a function that stops watching. */
  watch(server: HttpServer): () => void
  refresh(files: TlsOptions['tls']): Promise<boolean>
}

interface TlsOptions {
  tls: Omit<PemFiles, 'ca'>
  onCertificate?: (certificate: Pick<Credentials, 'cert' | 'key'>) => void
  certificatesInUse?: CertificatesInUse | undefined
  clock: Clock
  log: Logger
  handshakeLog?: Logger
}

/**
 * Loads the HTTP server's certificate, or returns null if none is configured. Rejects with CONFIG_INVALID if the files
 * are unusable.
 */
export async function openTls({
  tls,
  clock,
  log,
  handshakeLog = log,
  onCertificate,
  certificatesInUse: inUse,
}: TlsOptions): Promise<Tls | null> {
  if (tls.cert === null) return null
  const reloader = await CertificateReloader.open({
    endpoint: 'api',
    files: { ...tls, ca: null },
    clock,
    logger: log,
    inUse,
  })
  const secureOptions = ({ cert, key }: Credentials) => ({ cert, key, ...tlsPolicy(process.versions.openssl) })
  return {
    credentials: secureOptions(reloader.current),
    metrics: reloader,
    refresh: (files) => reloader.refresh({ ...files, ca: null }),
    watch: (server) => {
      if (server instanceof Server) {
        onCertificate?.(reloader.current)
        reloader.watch((credentials) => {
          server.setSecureContext(secureOptions(credentials))
          onCertificate?.(credentials)
        })
        logTlsFailures(server, 'api', handshakeLog)
      }
      return () => reloader.stop()
    },
  }
}
