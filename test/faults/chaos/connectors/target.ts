export const targetTypes = ['http', 'mqtt', 'kafka', 'postgres'] as const
export type TargetType = (typeof targetTypes)[number]

/** A message that the other side of a connector has stored. */
export interface Arrival {
  topic: string
  payload: string
}

/** The other side of a connector. It keeps every message that it has acknowledged, also across a restart. */
export interface Target {
  readonly type: TargetType
  /** True if the connector guarantees that this target stores no message twice. */
  readonly isExactlyOnce?: boolean
  /** Returns the definition of a connector that sends the messages matching `filter` to this target. */
  definition(filter: string): Record<string, unknown>
  /** Runs once the connector exists, before the first message is published. */
  prepare?(): Promise<void>
  /** Returns the messages that arrived since the last call, in their order of arrival per topic. */
  take(): Promise<Arrival[]>
  /** Closes all connections and refuses new ones. */
  stop(): Promise<void>
  start(): Promise<void>
  /** Keeps accepting connections, but responds to nothing. */
  hang(): void
  resume(): void
  close(): Promise<void>
}
