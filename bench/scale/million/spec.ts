/** What the harness and the devices inside the nodes agree on. */

export const BROADCAST_TOPIC = 'all/commands'
export const REPLY_PREFIX = 'reply/'
export const WILL_PREFIX = 'will/'

/** The devices of one node. */
export interface FleetSpec {
  first: number
  count: number
  clean: boolean
  keepAliveSeconds: number
  /** The most devices that connect at a time. */
  arriving: number
}

/** The counts since the node's process started, except for `online` and `connected`. */
export interface FleetCounts {
  /** The devices that have their session and subscriptions. */
  online: number
  /** The devices that have a connection, in any state. */
  connected: number
  resumed: number
  refusals: number
  /** Connections that the broker closed after it had accepted them. */
  disconnects: number
  pongs: number
  /** The broadcasts that the devices received in order, and those that they received again or out of order. */
  received: number
  misdelivered: number
  repliesAcknowledged: number
}

/** The worst values of a node's process since they were last read. */
export interface Peaks {
  stallMs: number
  /** The most CPU time that the event loop's thread used without running a timer. Other processes do not add to it. */
  busyMs: number
  collectionMs: number
  /** The growth of the JavaScript heap, including garbage. */
  extraHeapBytes: number
}

/** The requests of the harness to a node. */
export interface Control {
  /** Connects the devices that are offline. A refused one tries again. */
  arrive(spec: FleetSpec): void
  /** Closes all connections without a DISCONNECT. */
  vanish(): void
  /** Moves cluster time forward, as a later time from another node does. */
  skipTime(ms: number): void
  counts(): FleetCounts
  peaks(): Peaks
  /** Runs a major garbage collection, incrementally as V8 does by itself. Resolves with the bytes of the live heap. */
  collect(): Promise<number>
}

/** The unix socket on which a node takes those requests. */
export function controlPath(dataDirectory: string): string {
  return `${dataDirectory}.control`
}

export interface LastReport {
  peaks: Peaks
  counts: FleetCounts
  cpuMicros: number
}

/** The file in which a node leaves its {@link LastReport} when it exits. */
export function lastReportPath(dataDirectory: string): string {
  return `${dataDirectory}.report`
}
