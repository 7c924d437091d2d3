/** One part of a node's trust, which should be equal on all nodes. */
export interface TrustItem {
  /** The configuration key. A node that has no item of this key is not compared. */
  key: string
  /** Is replaced whenever the entries may have changed. */
  source: unknown
  /** True if an entry holds a secret or a password hash. */
  isSecret?: boolean
  /** Returns a set of JSON values, in any order. */
  entries(): Iterable<unknown>
}

export const TOKENS_KEY = 'api.tokens'
