/**
 * A client for a Kafka cluster. Once closed, it cannot be used again.
 *
 * The library @platformatic/kafka provides the sockets, SASL, version negotiation and wire format. The library's
 * Producer and message stream are not used, because they fail a whole request for one bad topic or record.
 */
import type { ConnectionOptions } from 'node:tls'
import {
  Base,
  type BaseOptions,
  type Callback,
  type Connection,
  kGetApi,
  kGetConnection,
  NetworkError,
  ProtocolError,
  protocolAPIsByName,
  protocolErrorsCodesById,
  ResponseError,
} from '@platformatic/kafka'
import type { metadataV12 } from '@platformatic/kafka/apis'
import { setBounded } from '../../base/collections/bounded-map.ts'
import { BrokerError } from '../../base/errors.ts'
import { reachableAddress, serverNameOf } from '../../base/net/dial.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type BrokerAddress, type KafkaDefinition, parseBrokerAddress } from './definition.ts'
import { BROKERS_MAX, ResponseGuard } from './responses.ts'

/**
 * Maximum time in ms for which Kafka may deliberately delay a response, as in a long poll. The Kafka library's request
 * timeout is set higher than this.
 */
export const HOLD_MS_MAX = 15_000

/** Maximum time for which a broker's request to pause is followed. */
const THROTTLE_MS_MAX = 3_600_000

/** Maximum topics in one metadata request, which keeps the response within the limits on its size. */
const METADATA_TOPICS_MAX = 32

/** Refuses the older versions that the Kafka library would negotiate, but which this connector would misread. */
const VERSION_CHECKS: NonNullable<BaseOptions['apiVersions']> = Object.fromEntries(
  Object.entries({ Metadata: 9, FindCoordinator: 4, Fetch: 13 }).map(([name, versionMin]) => [
    protocolAPIsByName[name],
    ({ candidateVersion }: { candidateVersion: number }) => {
      if (candidateVersion >= versionMin) return candidateVersion
      throw new Error(
        `Kafka 3.1 or later is required: the server supports ${name} only up to version ${candidateVersion}`,
      )
    },
  ]),
)

/** The errors with which a Kafka broker refuses a request for a partition that it does not lead, or not yet. */
export const STALE_METADATA_ERRORS = [
  'NOT_LEADER_OR_FOLLOWER',
  'LEADER_NOT_AVAILABLE',
  'REPLICA_NOT_AVAILABLE',
  'FENCED_LEADER_EPOCH',
  'UNKNOWN_LEADER_EPOCH',
  'UNKNOWN_TOPIC_OR_PARTITION',
  'UNKNOWN_TOPIC_ID',
  'INCONSISTENT_TOPIC_ID',
]

export interface ClientSettings {
  definition: KafkaDefinition
  clientId: string
  tls: ConnectionOptions | undefined
  clock: Clock
}

export interface TopicMetadata {
  name: string
  id: string
  /** The name of Kafka's error code, such as UNKNOWN_TOPIC_OR_PARTITION, or null. */
  error: string | null
  /** The leader of each partition, or undefined while it has none. */
  leaders: (BrokerAddress | undefined)[]
}

/**
 * The request encoder and response parser of one Kafka API, such as `typeof produceV9`. The type of one version also
 * stands for any other version that is negotiated with Kafka.
 */
interface Api {
  createRequest(...args: never[]): unknown
  parseResponse(...args: never[]): unknown
}

export class KafkaClient<Library extends Base = Base> {
  readonly library: Library
  /** The Kafka brokers of the latest metadata response. */
  brokers: readonly BrokerAddress[] = []
  readonly #settings: ClientSettings
  readonly #bootstrap: BrokerAddress
  readonly #connections = new Set<Connection>()
  /** The `reject` functions of the pending Kafka operations. Closing the client calls all of them. */
  readonly #pending = new Set<(error: Error) => void>()
  /** The monotonic time until which each broker that enforces a quota reads no request, by `host:port`. */
  readonly #throttledUntilMs = new Map<string, number>()
  /** The library reads this object whenever it connects. */
  readonly #tls: ConnectionOptions | undefined
  readonly #closed = new AbortController()
  #failure: Error | null = null

  /** Connects to all bootstrap brokers and keeps the first that responds, so that a hung one delays nothing. */
  static async connect(settings: ClientSettings, signal: AbortSignal): Promise<KafkaClient> {
    signal.throwIfAborted()
    const addresses = settings.definition.brokers.flatMap((text) => parseBrokerAddress(text) ?? [])
    const clients = addresses.map((address) => new KafkaClient(settings, address, (options) => new Base(options)))
    let chosen: KafkaClient | undefined
    const closeOthers = (): void => {
      for (const client of clients) if (client !== chosen) client.close()
    }
    signal.addEventListener('abort', closeOthers)
    try {
      chosen = await Promise.any(clients.map((client) => client.topics([], false).then(() => client)))
      return chosen
    } catch (error) {
      signal.throwIfAborted()
      throw new BrokerError('UNAVAILABLE', (error as AggregateError).errors.map(({ message }) => message).join('; '))
    } finally {
      signal.removeEventListener('abort', closeOthers)
      closeOthers()
    }
  }

  private constructor(settings: ClientSettings, bootstrap: BrokerAddress, create: (options: BaseOptions) => Library) {
    const { definition, clientId } = settings
    const tls = settings.tls && { ...settings.tls }
    const { mechanism, username, password } = definition.sasl
    this.#settings = settings
    this.#bootstrap = bootstrap
    this.#tls = tls
    this.library = create({
      clientId,
      bootstrapBrokers: [bootstrap],
      connectTimeout: definition.timeoutMs,
      requestTimeout: definition.timeoutMs + HOLD_MS_MAX,
      retries: 0,
      apiVersions: VERSION_CHECKS,
      ...(tls && { tls }),
      ...(mechanism && { sasl: { mechanism, username: username ?? '', password: password ?? '' } }),
    })
    this.library.connections.on('connecting', ({ connection }) => this.#watch(connection))
  }

  /** Why the client was closed, or null. */
  get failure(): Error | null {
    return this.#failure
  }

  /**
   * Returns a second Kafka client with the same settings and its own connections. Kafka serves one request at a time on
   * a connection, so this keeps a slow request from delaying others.
   */
  sibling<Other extends Base>(create: (options: BaseOptions) => Other): KafkaClient<Other> {
    return new KafkaClient(this.#settings, this.#bootstrap, create)
  }

  /** Returns the metadata of the topics. With `create`, Kafka starts to create those that are missing. */
  async topics(names: readonly string[], create: boolean, broker = this.#bootstrap): Promise<TopicMetadata[]> {
    if (names.length > METADATA_TOPICS_MAX) {
      const parts: Promise<TopicMetadata[]>[] = []
      for (let at = 0; at < names.length; at += METADATA_TOPICS_MAX) {
        parts.push(this.topics(names.slice(at, at + METADATA_TOPICS_MAX), create, broker))
      }
      return (await Promise.all(parts)).flat()
    }
    const response = await this.request<typeof metadataV12>('Metadata', broker, [[...names], create, false])
    const brokers = new Map(response.brokers.map(({ nodeId, host, port }) => [nodeId, { host, port }]))
    this.brokers = [...brokers.values()]
    return response.topics.map(({ name, topicId, errorCode, partitions }) => ({
      name: name ?? '',
      id: topicId,
      error: errorName(errorCode),
      leaders: partitions
        .sort((a, b) => a.partitionIndex - b.partitionIndex)
        .map(({ leaderId }) => brokers.get(leaderId)),
    }))
  }

  /** Returns for how long a request to this broker, or to any broker, still has to wait because of a quota. */
  throttledMs(broker?: BrokerAddress): number {
    const untilMs = broker ? [this.#throttledUntilMs.get(keyOf(broker)) ?? []].flat() : this.#throttledUntilMs.values()
    return Math.max(0, Math.ceil(Math.max(...untilMs) - this.#settings.clock.monotonic()))
  }

  /**
   * Sends a request. The caller must check the error codes in the response, which apply to single topics or partitions.
   *
   * A broker that enforces a quota responds immediately, and then reads nothing for `throttleTimeMs` (KIP-219). The request
   * waits for that time first. Otherwise it could time out and be repeated, although the broker still executes it later.
   */
  async request<Version extends Api>(
    name: string,
    broker: BrokerAddress,
    args: Parameters<Version['createRequest']>,
    holdMs = 0,
  ): Promise<ReturnType<Version['parseResponse']>> {
    type Response = ReturnType<Version['parseResponse']>
    const send = async (): Promise<Response> => {
      const api = await fromCallback<{ async(connection: Connection, ...args: unknown[]): Promise<Response> }>((done) =>
        this.library[kGetApi]<unknown[], Response>(name, done),
      )
      const connection = await fromCallback<Connection>((done) => this.library[kGetConnection](broker, done))
      return api.async(connection, ...args).catch((error) => {
        if (error instanceof ResponseError) return error.response as Response
        throw error
      })
    }
    const waitMs = this.throttledMs(broker)
    if (waitMs > 0) await this.delay(waitMs)
    const response = await this.run(`${name} request to ${keyOf(broker)}`, send, holdMs)
    const { throttleTimeMs = 0 } = response as { throttleTimeMs?: number }
    if (throttleTimeMs > 0) {
      const untilMs = this.#settings.clock.monotonic() + Math.min(throttleTimeMs, THROTTLE_MS_MAX)
      setBounded(this.#throttledUntilMs, keyOf(broker), untilMs, BROKERS_MAX)
    }
    return response
  }

  /**
   * Runs a call to the Kafka library. Rejects if the call fails or times out, or if this client is closed meanwhile.
   * @param holdMs extra time added to the timeout, for a response that Kafka may delay on purpose
   */
  run<Result>(what: string, operation: () => Promise<Result>, holdMs = 0): Promise<Result> {
    return this.#race((resolve, reject) => {
      const { clock, definition } = this.#settings
      const fail = (cause: string): void => reject(new BrokerError('UNAVAILABLE', `Kafka ${what} failed: ${cause}`))
      operation().then(resolve, (error) => fail(describeError(error)))
      return clock.after(definition.timeoutMs + holdMs, () => fail(`no response in ${definition.timeoutMs} ms`))
    })
  }

  /** Resolves after `delayMs`. Rejects early if the Kafka client is closed. */
  delay(delayMs: number): Promise<void> {
    return this.#race((resolve) => this.#settings.clock.after(delayMs, resolve))
  }

  /** Closes this Kafka client: destroys its sockets, and rejects all pending and future requests. */
  close(cause: Error = new BrokerError('CLOSED', 'The connection to Kafka was closed')): void {
    this.#failure ??= cause
    this.#closed.abort()
    for (const reject of this.#pending) reject(this.#failure)
    // Close the Kafka library's client through its base class, which closes the connections immediately. The `close`
    // method of the subclass Consumer would wait for Kafka.
    Base.prototype.close.call(this.library).catch(() => {})
    for (const connection of this.#connections) connection.socket?.destroy()
  }

  /**
   * Runs an operation, and rejects early if the Kafka client is closed.
   * @param start starts the operation, and returns a function that cancels the operation's timer
   */
  async #race<Result>(start: (resolve: (result: Result) => void, reject: (error: Error) => void) => () => void) {
    if (this.#failure) throw this.#failure
    let cleanUp = (): void => {}
    try {
      return await new Promise<Result>((resolve, reject) => {
        const cancelTimer = start(resolve, reject)
        this.#pending.add(reject)
        cleanUp = () => {
          cancelTimer()
          this.#pending.delete(reject)
        }
      })
    } finally {
      cleanUp()
    }
  }

  /** Chooses a connection's address, limits its responses, and keeps its failures from becoming uncaught exceptions. */
  #watch(connection: Connection): void {
    const guard = new ResponseGuard(connection)
    // Ignore the connection's error events: the Kafka library also fails the affected requests with the same errors.
    connection.on('error', () => {})
    const connect = connection.connect.bind(connection)
    const open = async (host: string, port: number, callback: Callback<void>): Promise<void> => {
      const signal = AbortSignal.any([this.#closed.signal, AbortSignal.timeout(this.#settings.definition.timeoutMs)])
      let isStarted = false
      try {
        const address = await reachableAddress({ host, port }, signal)
        signal.throwIfAborted()
        if (this.#tls) this.#tls.servername = this.#settings.tls?.servername ?? serverNameOf(host)
        isStarted = true
        connect(address, port, callback)
        this.#guard(connection, guard)
      } catch (cause) {
        // Node.js throws these for an address that it refuses.
        const isInvalid = cause instanceof TypeError || cause instanceof RangeError
        const prefix = isInvalid ? 'Kafka advertises an invalid address (check advertised.listeners): ' : ''
        const error = new NetworkError(prefix + describeError(cause), { canRetry: !isInvalid })
        connection.emit('error', error)
        if (!isStarted) callback(error)
      }
    }
    connection.connect = (host, port, callback) => void open(host, port, callback as Callback<void>)
  }

  #guard(connection: Connection, guard: ResponseGuard): void {
    const { socket } = connection
    this.#connections.add(connection)
    socket.once('close', () => this.#connections.delete(connection)).on('error', () => {})
    // The Kafka library's data listener gets only complete responses. It throws on some invalid ones, as does the guard.
    const emit = socket.emit.bind(socket)
    socket.emit = (event: string, ...args: unknown[]): boolean => {
      try {
        if (event !== 'data') return emit(event, ...args)
        if (!this.#failure) guard.push(args[0] as Buffer, (response) => emit('data', response))
        return true
      } catch (error) {
        const peer = `${connection.host}:${connection.port}`
        this.close(new BrokerError('UNAVAILABLE', `Invalid Kafka response from ${peer}: ${describeError(error)}`))
        return true
      }
    }
  }
}

function keyOf({ host, port }: BrokerAddress): string {
  return `${host}:${port}`
}

/** Returns the name of a Kafka error code, or null for success. */
export function errorName(code: number): string | null {
  return code === 0 ? null : (protocolErrorsCodesById[code] ?? `error ${code}`)
}

/**
 * Describes an error from the Kafka library by its innermost causes. The outer errors say only that something failed.
 */
export function describeError(error: unknown): string {
  if (error instanceof ProtocolError) return [error.apiId, error.serverErrorMessage ?? error.message].join(': ')
  if (error instanceof AggregateError) return [...new Set(error.errors.filter(Boolean).map(describeError))].join('; ')
  if (!(error instanceof Error)) return String(error)
  if (error.message === 'Connection closed') return 'Kafka closed the connection (check the tls and sasl options)'
  return error.cause === undefined ? error.message.trim() : describeError(error.cause)
}

function fromCallback<Result>(call: (done: (error: Error | null, result?: Result) => void) => void): Promise<Result> {
  return new Promise((resolve, reject) => call((error, result) => (error ? reject(error) : resolve(result as Result))))
}
