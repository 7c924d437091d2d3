import { BrokerError } from '../../../base/errors.ts'
import type { UnderlayDriverOptions } from '../contract.ts'
import { METADATA_BYTES_MAX, metadataBytes } from '../core/index.ts'
import { type Endpoint, isLoopback, parseEndpoint } from './addresses.ts'
import { SECRETS_MAX } from './keyring.ts'
import type { SavedState } from './state-file.ts'

/**
 * The default gossip port. A seed address without a port normally uses this node's own gossip port. It uses this
 * default instead if the node's port is configured as 0 (any free port).
 */
const DEFAULT_PORT = 7_946
const NAME = /^[!-~]{1,64}$/

/** Validates the cluster options and returns the parsed seeds. Throws CONFIG_INVALID. */
export function checkOptions(options: UnderlayDriverOptions): Endpoint[] {
  const { clusterName, port, seeds, secrets, metadata } = options
  if (!NAME.test(clusterName))
    throw invalid(`cluster.name "${clusterName}" must be 1 to 64 printable ASCII characters, without spaces`)
  checkSecrets(secrets)
  const bytes = metadataBytes(metadata)
  if (bytes > METADATA_BYTES_MAX)
    throw invalid(
      `node.roles and node.zone are too long: the node's metadata takes ${bytes} bytes, and the limit is 512`,
    )
  return seeds.map((seed) => {
    const endpoint = parseEndpoint(seed, port === 0 ? DEFAULT_PORT : port)
    if (endpoint === null) throw invalid(`cluster.seeds "${seed}" must be host:port or [ip6]:port`)
    return endpoint
  })
}

export function checkSecrets(secrets: readonly string[]): void {
  if (secrets.length > SECRETS_MAX) throw invalid(`cluster.secret must have at most ${SECRETS_MAX} entries`)
  if (secrets.includes('')) throw invalid('cluster.secret must not be empty')
}

/**
 * Refuses to listen on a non-loopback address without authentication, because anyone who reaches the port could join
 * the cluster.
 */
export function checkExposure(ip: string, options: UnderlayDriverOptions): void {
  const { host, secrets, mutualTls, insecure } = options
  if (isLoopback(ip) || secrets.length > 0 || mutualTls || insecure) return
  throw invalid(
    `cluster.host: "${host}" is not a loopback address: set cluster.secret, use mTLS (rpc.tls), or set cluster.insecure: true ` +
      'to let anyone who can reach the port join the cluster',
  )
}

function invalid(message: string): BrokerError {
  return new BrokerError('CONFIG_INVALID', message)
}

/**
 * Returns the membership state with which the node starts. Throws if the saved state forbids a start, for example
 * because the node has left its cluster permanently. `saved` is null on the first start.
 */
export function checkState(
  saved: SavedState | null,
  { clusterName, statePath }: Pick<UnderlayDriverOptions, 'clusterName' | 'statePath'>,
): SavedState {
  if (saved === null) return { clusterName, incarnation: 0, cluster: null, peers: [], left: false }
  if (saved.left)
    throw new BrokerError(
      'CONFLICT',
      `Cannot start: this node has left cluster "${saved.clusterName}" permanently; start with an empty data directory`,
    )
  if (saved.clusterName === clusterName) return saved
  if (saved.cluster === null) return { ...saved, clusterName, peers: [] }
  throw new BrokerError(
    'CONFIG_INVALID',
    `Cannot start: "${statePath}" belongs to cluster "${saved.clusterName}", and cluster.name is "${clusterName}"; ` +
      'correct the name, or use another data directory',
  )
}
