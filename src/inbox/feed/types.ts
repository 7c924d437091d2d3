/**
 * A component that holds back its writes to stored message queues for a short time, so that several can share one Raft
 * proposal.
 */
export interface DelayedWriter {
  /** Proposes to Raft the queue writes that were delayed for batching. Called by the delivery scheduler's timer. */
  tick(): void
}

/**
 * Delivers the queued messages of a persistent session or shared subscription to a client whenever the scheduler runs
 * it.
 */
export interface RunningFeed extends DelayedWriter {
  readonly name: string
  /** Sends the client those queued messages that are ready, as far as its flow control allows. */
  run(): void
}
