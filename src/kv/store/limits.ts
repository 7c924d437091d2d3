/** Limits on a store's queues, entries and logs. */
export interface StoreLimits {
  /**
   * Maximum pending commands and bytes per range. Further requests fail with OVERLOADED. Default 131,072 and 128 MiB.
   */
  commandsMax: number
  bytesMax: number
  /**
   * Maximum commands and bytes per Raft log entry. This bounds the duration of a store loop iteration and the delay of
   * a heartbeat. An entry has fewer commands if applying them would take longer than `applyMsMax`. A single client batch is
   * never split. Default 4,096 and 1 MiB.
   */
  entryCommandsMax: number
  entryBytesMax: number
  /**
   * Maximum number of time-triggered commands, such as session expiries, in one log entry. An entry has fewer if applying
   * them would take longer than `applyMsMax`. Default 256.
   */
  dueMax: number
  /**
   * Once a store's replicas have together applied entries for this long, each applies at most one more, and continues in
   * the next turn of the event loop. Otherwise a node that catches up would miss its probes and lease renewals. Default 50.
   */
  applyMsMax: number
  /**
   * Bytes of applied log entries kept so that a replica that was briefly offline can catch up without a snapshot.
   * Entries that all replicas are known to have are not kept. Default 16 MiB.
   */
  logBytesGroup: number
  /**
   * Maximum bytes of Raft log that a leader keeps for lagging followers. While a follower is receiving a snapshot
   * or catching up after one, the limit is four times higher, plus the snapshot's size. Default 64 MiB.
   */
  logBytesMax: number
  /**
   * A range stores the writes that it has deferred after this long, once they and their log entries add up to this
   * many bytes, or once they change this many keys. Default 1 s, 16 MiB and 32,768.
   */
  deferredMsMax: number
  deferredBytesMax: number
  deferredKeysMax: number
}

export const STORE_LIMITS: StoreLimits = {
  commandsMax: 131_072,
  bytesMax: 128 * 1024 * 1024,
  entryCommandsMax: 4_096,
  entryBytesMax: 1024 * 1024,
  dueMax: 256,
  applyMsMax: 50,
  logBytesGroup: 16 << 20,
  logBytesMax: 64 << 20,
  deferredMsMax: 1_000,
  deferredBytesMax: 16 << 20,
  deferredKeysMax: 32_768,
}
