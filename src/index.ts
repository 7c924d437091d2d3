/** The package's library entry: runs a broker inside a Node.js program. See docs/applications/embedding.md. */
import { existsSync } from 'node:fs'
import { BrokerError } from './base/errors.ts'
import type { Broker, BrokerConfig } from './node/embedded/types.ts'

export { BrokerError, type ErrorCode } from './base/errors.ts'
export type * from './node/embedded/types.ts'
export type * from './plugin/contract.ts'

/**
 * Starts a broker in this process, and resolves when it is ready for clients. It installs no signal handlers and never
 * exits the process. If the start fails, it rejects with a `BrokerError` and leaves nothing running.
 */
export async function startBroker(config?: BrokerConfig): Promise<Broker> {
  const { startEmbedded } = (await import(locateBroker())) as typeof import('./node/embedded/broker.ts')
  return await startEmbedded(config)
}

/**
 * Returns the URL of the broker's module. It is computed, so that an application's bundler does not follow the import: the
 * broker needs its native addons, threads and .proto files in their installed places.
 */
function locateBroker(): string {
  // A CommonJS bundle has no `import.meta.url`.
  const here = import.meta.url as string | undefined
  const broker = here && new URL(`node/embedded/broker${here.slice(here.lastIndexOf('.'))}`, here)
  if (broker && existsSync(broker)) return broker.href
  throw new BrokerError(
    'CONFIG_INVALID',
    'FlockMQ cannot run from a bundle, because it loads native addons, threads and .proto files from its package: mark it as external (esbuild: --external:flockmq), and install it next to the bundle',
  )
}
