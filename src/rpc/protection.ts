/** Decides how the RPC connections between two nodes are protected, from what each announces in gossip. */

/** Mutual TLS with the certificates of `rpc.tls`, TLS with a key that derives from the cluster secret, or no TLS. */
export type Protection = 'certificate' | 'secret' | 'plain'

export interface ProtectionSettings {
  secrets: readonly string[]
  /** The certificates of `rpc.tls`, if any. */
  tls: object | null
  /** The setting `rpc.encryption`. Default: `auto`. */
  encryption?: 'auto' | 'mixed' | 'off' | undefined
}

/**
 * Returns what a node accepts and may dial, strongest first. Only the node's own settings decide this: if gossip could
 * relax `rpc.tls`, the secret alone would admit a node.
 */
export function protectionsOf({ secrets, tls, encryption }: ProtectionSettings): Protection[] {
  const weaker: Protection[] = secrets.length > 0 && encryption !== 'off' ? ['secret', 'plain'] : ['plain']
  if (tls === null) return weaker
  return encryption === 'mixed' ? ['certificate', ...weaker] : ['certificate']
}

/** Returns the strongest protection that both nodes accept, or null if there is none. */
export function commonProtection(own: readonly Protection[], announced: readonly string[]): Protection | null {
  return own.find((protection) => announced.includes(protection)) ?? null
}
