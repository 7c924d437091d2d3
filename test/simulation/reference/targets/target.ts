/** A broker that programs run against: a simulated cluster, real nodes, or any broker at a URL. */
export interface Target {
  /** Monotonic milliseconds. They are simulated in the simulator. */
  nowMs(): number
  sleep(ms: number): Promise<void>
  /** Returns the result of `work`. A simulated cluster runs only during this call. */
  run<T>(work: () => Promise<T>): Promise<T>
  /** Resolves when every process applies the settings and the rules to a tenant that no program has used. */
  createTenant(setup: TenantSetup): Promise<Tenant>
  /** Drains node `place % nodes`, waits until it has no clients, and lets it accept clients again. */
  drain(place: number): Promise<void>
  /** Stops node `place % nodes` as SIGTERM does, starts it again, and waits until all nodes are ready. */
  restart(place: number): Promise<void>
  /** Moves leaders, and splits or merges ranges inside the latest tenant's keys. Resolves when the cluster has settled. */
  rebalance(choice: number): Promise<void>
  /** How often the processes have crossed each threshold so far. */
  crossings(): Promise<Record<string, number>>
  close(): Promise<void>
}

export interface TenantSetup {
  /** Tenant settings, by their names in the manual. */
  settings: Record<string, string | number | boolean>
  /** A rule moves each key to its value. Both are topics without wildcards. */
  moves: Record<string, string>
}

export interface Tenant {
  /** The fields of a CONNECT that select this tenant. */
  login: { username?: string; password?: Buffer }
  /** A broker without tenants separates programs by this prefix of their topics and client ids. Otherwise it is empty. */
  prefix: string
  /** Connects to node `place % nodes`. Resolves with null if that node accepts no connections. */
  dial(place: number, events: SocketEvents): Promise<Socket | null>
  /** Publishes the messages in one HTTP request to node `place % nodes`. Never rejects. */
  publishBatch(place: number, messages: readonly BatchMessage[]): Promise<BatchResult[]>
}

export interface SocketEvents {
  data(bytes: Buffer): void
  /** Called once if the broker closes the connection. It may also follow `end` or `reset`. */
  closed(): void
}

export interface Socket {
  /** Names the broker process that serves this connection, or is null if that is unknown. */
  process: string | null
  write(bytes: Buffer): void
  /** Resolves when everything written so far has reached the broker's machine, or the connection has ended. */
  flushed(): Promise<void>
  /** Stops reading, so that the broker's output backs up. */
  pause(): void
  resume(): void
  /** Sends a FIN after everything written so far. No further data is reported. */
  end(): void
  /** Breaks the connection, so that data in flight may be lost in both directions. */
  reset(): void
}

export interface BatchMessage {
  topic: string
  payload: string
  qos: 0 | 1 | 2
  retain: boolean
  expirySeconds?: number
}

/** `refused` is a response that says that a quota or a full queue refused the message. Any other failure is `unknown`. */
export type BatchResult = 'accepted' | 'refused' | 'unknown'

/** What a seed decides about a cluster. */
export interface Shape {
  nodes: 1 | 3
  /** Worker processes of each node. */
  workers: 0 | 2
  /** The longest time that a simulated disk takes for a write. Slow disks let clients act while a commit is pending. */
  diskMs: number
  /** The longest time that a simulated client's packet travels. A near client can overtake what nodes send each other. */
  clientMs: number
  /** The values that differ from the defaults in `src/domain/thresholds.ts`. */
  thresholds: Record<string, number>
}
