/** A key space that is created on first use. Its range client must not be called before the key space exists. */
export interface KeySpace {
  /** Whether the key space exists according to this node's copy of the cluster metadata, which may lag. */
  readonly exists: boolean
  /** Like {@link exists}, but sees every creation that finished before the call. A negative result needs a quorum. */
  confirm(): Promise<boolean>
  /**
   * Creates the key space unless it exists. Concurrent calls resolve in call order. Rejects with a BrokerError if the
   * feature gate is closed, the meta range has no quorum, or no node can host the ranges.
   */
  ensure(): Promise<void>
}
