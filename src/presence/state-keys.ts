import type { TenantId } from '../domain/ids.ts'
import { presenceTopic } from '../domain/presence.ts'
import { topicKey } from '../retain/index.ts'

/** Maximum size of one read of retained states. */
export const READ_BYTES_MAX = 256 * 1024

/** Returns the first `retain` key of the client ids that begin with `prefix`, and a test for the other keys. */
export function stateKeys(tenant: TenantId, prefix: string): { start: Uint8Array; has(key: Uint8Array): boolean } {
  const start = topicKey(tenant, presenceTopic(prefix))
  // Without its level terminator, the key of the prefix begins the key of every id that has the prefix.
  const stem = start.subarray(0, -1)
  return { start, has: (key) => stem.equals(key.subarray(0, stem.length)) }
}
