/** Describes the trust that a node has loaded from its files, without what may rightly differ: paths, order and layout. */

import type { Config } from '../../config/index.ts'
import { splitSecrets } from '../../config/secret-list.ts'
import type { CertificatesInUse } from '../../mqtt/listener/certificate-reloader.ts'
import type { Listener } from '../../mqtt/listener/contract.ts'
import { parseCertificates } from '../../mqtt/listener/pem.ts'
import { apiTokens } from '../api-tokens.ts'
import type { AuthProviders } from '../auth-providers.ts'
import { TOKENS_KEY, type TrustItem } from './item.ts'

export interface TrustSources {
  config: Config
  listening: readonly Listener[]
  certificatesInUse: CertificatesInUse | undefined
  plugins: Pick<AuthProviders, 'loadedFiles'>
}

export function* loadedTrust({ config, listening, certificatesInUse, plugins }: TrustSources): Generator<TrustItem> {
  const secrets = (key: string, entries: () => unknown[]) => ({ key, source: config, isSecret: true, entries })
  const cas = (endpoint: string, option: 'ca' | 'tenantCas'): TrustItem => {
    const source = certificatesInUse?.get(endpoint)
    const entries = () =>
      [...(source ?? [])]
        .filter(([name]) => name.split('.')[0] === option)
        .flatMap(([name, pem]) => parseCertificates(pem).map(({ x509 }) => ({ name, x509 })))
        // A CA file may be that of the node's own certificate, which is followed by the CA.
        .filter(({ x509 }) => x509.ca || x509.subject === x509.issuer)
        .map(({ name, x509 }) => [name, x509.fingerprint256])
    return { key: `${endpoint}.tls.${option}`, source, entries }
  }
  yield secrets('cluster.secret', () => config.cluster.secret.map((secret) => secret.normalize('NFC')))
  if (config.node.roles.includes('api')) {
    yield secrets(TOKENS_KEY, () =>
      apiTokens(config).flatMap(({ token, role, tenant }) => splitSecrets(token).map((each) => [each, role, tenant])),
    )
  }
  if (config.rpc.tls.ca !== null) yield cas('rpc', 'ca')
  for (const { name, trust } of listening) {
    if (trust === null) continue
    const { crls } = trust
    yield cas(`mqtt.listeners.${name}`, 'ca')
    yield cas(`mqtt.listeners.${name}`, 'tenantCas')
    yield { key: `mqtt.listeners.${name}.tls.crl`, source: crls, entries: () => crls?.entries() ?? [] }
  }
  if (listening.length > 0) yield* plugins.loadedFiles()
}
