import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { UnderlayPort } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { RangeClient } from '../client/client.ts'
import type { MetaCommand, MetaQuery, MetaQueryResult, MetaResponse, MetaState } from '../meta/index.ts'

export type MetaRanges = RangeClient<MetaCommand, MetaResponse, MetaQuery, MetaQueryResult>

export interface MetaBootstrapOptions {
  underlay: UnderlayPort
  meta: MetaRanges
  /** Returns this node's copy of the cluster metadata. */
  state(): MetaState
  clusterName: string
  /** This process's incarnation number, which is higher after every restart of the node. */
  incarnation: number
  services: readonly string[]
  /** The feature gates that this release supports. */
  features: readonly string[]
  /** Called on the node that founds the cluster, once the cluster's first metadata records are durable. */
  founded(): void
  /** Makes the writes that must precede this node's registration, which may open feature gates. */
  beforeRegister?(): Promise<void>
  /** Called if the cluster permanently refuses this node. */
  banned(error: Error): void
  clock: Clock
  log: Logger
}

/** The cluster has registered a later start of this node, so its data directory is an old copy. */
export class SupersededError extends BrokerError {
  /** The incarnation of that start, with which the meta range's refusal ends. */
  readonly incarnation: number

  constructor(message: string) {
    super('CONFLICT', message)
    this.incarnation = Number(/\d+$/.exec(message)?.[0] ?? 0)
  }
}

const RETRY_MS = 1_000
/** The meta range is never split, so any key routes to it. */
const ANY_KEY = new Uint8Array(1)

/**
 * Writes a starting node's incarnation number to the cluster metadata. The founding node also writes the cluster's
 * identity and first ranges. The writes are retried until they succeed, because the node cannot work without them.
 */
export class MetaBootstrap {
  readonly #options: MetaBootstrapOptions
  readonly #founds: () => boolean
  #done = false
  readonly #attempts: BackgroundTask

  /**
   * @param founds a callback that returns true if this node is the one that founded the cluster and created its first
   * ranges
   */
  constructor(options: MetaBootstrapOptions, founds: () => boolean) {
    this.#options = options
    this.#founds = founds
    this.#attempts = new BackgroundTask(options.clock, () => {
      const { cluster } = options.underlay
      return cluster === null ? RETRY_MS : this.#attempt(cluster.id)
    })
  }

  get done(): boolean {
    return this.#done
  }

  /** Starts registering this node in the cluster metadata. Call it again after joining a different cluster. */
  start(): void {
    this.#done = false
    if (this.#attempts.state === 'idle') this.#attempts.run()
  }

  stop(): void {
    this.#attempts.stop()
  }

  async #attempt(clusterId: string): Promise<number | null> {
    try {
      this.#done = await this.#write(clusterId)
      return this.#done ? null : RETRY_MS
    } catch (error) {
      this.#options.banned(error as Error)
      return null
    }
  }

  /**
   * Writes this node's incarnation number to the cluster metadata at startup. The node that founds the cluster also
   * writes the cluster's identity and first ranges. Returns false if this must be retried.
   */
  async #write(clusterId: string): Promise<boolean> {
    const { underlay, services, clusterName, features, incarnation, log } = this.#options
    const { id: host } = underlay.self
    try {
      if (this.#founds() && this.#options.state().cluster === null) {
        await this.#mutate({ type: 'found', id: clusterId, name: clusterName, founder: host, services })
        for (const keySpace of services) await this.#mutate({ type: 'created', service: keySpace, store: host })
      }
      if (this.#founds()) this.#options.founded()
      await this.#options.beforeRegister?.()
      return await this.#register(host, incarnation, features)
    } catch (error) {
      if (!(error instanceof BrokerError) || error.code === 'CONFLICT' || error.code === 'NOT_AUTHORIZED') throw error
      log.debug({ err: error }, 'Cannot write the cluster metadata yet: retrying')
      return false
    }
  }

  async #register(host: NodeId, incarnation: number, features: readonly string[]): Promise<boolean> {
    const answer = await this.#mutate({ type: 'register', host, incarnation, features })
    if (answer.type === 'done') return true
    const { reason, detail } = answer
    if (reason === 'not-founded') return false
    const message = `Cannot join the cluster: ${detail}`
    if (reason === 'superseded') throw new SupersededError(message)
    throw new BrokerError(reason === 'gone' ? 'NOT_AUTHORIZED' : 'CONFLICT', message)
  }

  #mutate(command: MetaCommand): Promise<MetaResponse> {
    return this.#options.meta.mutate(ANY_KEY, command)
  }
}
