import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { HttpEnvironment } from '../../base/net/http-client.ts'
import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import {
  type Connector,
  type ConnectorControl,
  type ConnectorDriver,
  type ConnectorQueues,
  type InboundMessage,
  InboundRefusal,
  type PartitionQueue,
  type PartitionRunner,
  type PartitionStatus,
  type RemoteConnection,
  RetryAfterError,
} from '../contract.ts'
import { RemoteSession } from './remote-session.ts'
import { Sender } from './sender.ts'
import { StatusRecorder } from './status.ts'

/** Upper limit in ms on a retry delay that the remote system requests, as with `Retry-After`. */
const RETRY_AFTER_MS_MAX = 300_000

export interface RunnerOptions {
  queues: Pick<ConnectorQueues, 'open' | 'publish' | 'addDeadLetter'>
  loadDriver(type: string): Promise<ConnectorDriver>
  clusterId: string
  setRemoteSession?: ConnectorControl['setRemoteSession']
  /** The cluster clock, on which message timestamps are based. */
  clock: Clock
  random: Random
  logger: Logger
  httpEnvironment?: HttpEnvironment | undefined
}

/**
 * One period during which this node is the only reader of a connector's queue. Each period gets a new object, so that
 * late callbacks from an earlier period can be ignored.
 */
interface Ownership {
  opened: { queue: PartitionQueue; sender: Sender } | null
}

/**
 * One attempt to connect to the connector's remote system, and the resulting connection. Callbacks that belong to an
 * earlier attempt are ignored.
 */
interface Attempt {
  readonly abort: AbortController
  connection: RemoteConnection | null
  connectedAtMs: number
}

export function startRunner(options: RunnerOptions, connector: Connector, partition: number): PartitionRunner {
  return new Runner(options, connector, partition)
}

/**
 * Runs one partition of a connector: one message queue and one connection to the remote system. The runner opens the
 * queue first and then connects, and retries either step with backoff. It disconnects if it loses ownership of the
 * queue, so that a former owner stops sending.
 */
class Runner implements PartitionRunner {
  readonly #options: RunnerOptions
  readonly #connector: Connector
  readonly #partition: number
  readonly #status: StatusRecorder
  readonly #session: RemoteSession
  #ownership: Ownership | null = null
  #attempt: Attempt | null = null
  /**
   * The connection on which the connector receives messages from the remote system. It is kept while closing, so that a
   * final status message can still be published. It is cleared when this node stops running this partition of the
   * connector.
   */
  #receiver: Attempt | null = null
  /**
   * The failure count that determines the retry backoff. It is reset when the remote system responds to a batch, or
   * when a connection has lasted as long as the maximum retry delay.
   */
  #failures = 0
  /** Cancels the retry timer or the connect timeout, of which at most one runs. */
  #cancelTimer: (() => void) | null = null
  #queueClosed: Promise<void> = Promise.resolve()

  constructor(options: RunnerOptions, connector: Connector, partition: number) {
    this.#options = options
    this.#connector = connector
    this.#partition = partition
    this.#status = new StatusRecorder(connector, partition, options.clock, options.logger)
    this.#session = new RemoteSession(connector, this.#status, options.setRemoteSession)
    void this.#openQueue()
  }

  status(): PartitionStatus {
    return { ...this.#status.current }
  }

  stop(): Promise<void> {
    this.#closeQueue()
    this.#status.enter('stopped')
    return this.#queueClosed
  }

  async #openQueue(): Promise<void> {
    const { queues, clock, random } = this.#options
    const ownership: Ownership = { opened: null }
    this.#ownership = ownership
    const lost = (error: unknown): void => {
      if (this.#ownership !== ownership) return
      this.#receiver = null
      this.#closeQueue()
      this.#retry('Connector queue unavailable: retrying', error, () => this.#openQueue())
    }
    try {
      await this.#queueClosed
      if (this.#ownership !== ownership) return
      const queue = await queues.open(this.#connector, this.#partition, lost)
      if (this.#ownership !== ownership) return await queue.close()
      const sender = new Sender(
        queue,
        { connector: this.#connector, queues, clock, random, status: this.#status },
        {
          progressed: (isPaused) => this.#progressed(isPaused),
          sendFailed: (error) => this.#reconnect(sender, error),
          readFailed: lost,
        },
      )
      ownership.opened = { queue, sender }
      this.#status.enter('connecting')
      void this.#connect(sender)
    } catch (error) {
      lost(error)
    }
  }

  #closeQueue(): void {
    this.#disconnect()
    const opened = this.#ownership?.opened
    this.#ownership = null
    if (!opened) return
    opened.sender.close()
    this.#queueClosed = opened.queue.close()
  }

  async #connect(sender: Sender): Promise<void> {
    const { loadDriver, clusterId, clock, logger, httpEnvironment } = this.#options
    const { type, timeoutMs } = this.#connector.definition
    const attempt: Attempt = { abort: new AbortController(), connection: null, connectedAtMs: 0 }
    this.#attempt = attempt
    this.#receiver = attempt
    const lost = (error: unknown): void => {
      if (this.#attempt === attempt) this.#reconnect(sender, error)
    }
    try {
      const driver = await loadDriver(type)
      if (this.#attempt !== attempt) return
      this.#cancelTimer = clock.after(timeoutMs, () =>
        lost(new BrokerError('TIMEOUT', `The external system did not accept a connection within ${timeoutMs} ms`)),
      )
      const connection = await driver.open({
        connector: this.#connector,
        partition: this.#partition,
        clusterId,
        clock,
        logger,
        httpEnvironment,
        signal: attempt.abort.signal,
        receive: (message) => this.#receive(attempt, message, lost),
        reject: async (message, reason) => {
          if (!(await sender.rejectInbound(message, reason, 'unconverted')))
            throw new BrokerError('CLOSED', 'The connector has stopped')
        },
        discard: (message, reason) => this.#ownership?.opened?.queue.reportDropped(message, reason),
        lost,
        readAhead: () => sender.readAhead(),
        sessionOpened: (clientId, isResumed) => this.#session.opened(clientId, isResumed),
        warn: (message, problem) => this.#status.warn(message, problem),
        refused: (problem) => {
          if (this.#attempt === attempt) this.#status.refused(problem)
        },
      })
      if (this.#attempt !== attempt) return connection.close()
      this.#cancelTimer()
      attempt.connection = connection
      attempt.connectedAtMs = clock.monotonic()
      this.#ownership?.opened?.queue.connected?.()
      sender.attach(connection)
      // If a failed batch of messages still waits to be resent, do not report `connected` yet. Only its delivery proves
      // that the remote system works again.
      if (this.#attempt === attempt && !sender.isBusy) this.#status.enter('connected')
    } catch (error) {
      lost(error)
    }
  }

  #disconnect(): void {
    const attempt = this.#attempt
    this.#attempt = null
    this.#status.refused(null)
    this.#cancelTimer?.()
    this.#ownership?.opened?.sender.detach()
    if (attempt?.connection) attempt.connection.close()
    else attempt?.abort.abort()
  }

  #reconnect(sender: Sender, error: unknown): void {
    const attempt = this.#attempt
    const uptimeMs = attempt?.connection ? this.#options.clock.monotonic() - attempt.connectedAtMs : 0
    if (this.#status.current.state === 'connected' && uptimeMs >= this.#connector.definition.retry.delayMsMax) {
      this.#failures = 0
    }
    sender.recordFailure(error)
    this.#disconnect()
    if (sender.hasProbe && requestedDelayMs(error) === 0) void this.#connect(sender)
    else this.#retry('Connector failed: retrying', error, () => this.#connect(sender))
  }

  #retry(logMessage: string, error: unknown, action: () => Promise<void>): void {
    const { clock, random } = this.#options
    const { delayMsMin, delayMsMax } = this.#connector.definition.retry
    const ownDelayMs = Math.ceil(backoffMs(++this.#failures, delayMsMin, delayMsMax, random))
    const delayMs = Math.max(ownDelayMs, requestedDelayMs(error))
    this.#status.current.retries++
    this.#status.enter('retrying')
    this.#status.warn(logMessage, errorMessage(error), { failures: this.#failures, delayMs })
    this.#cancelTimer = clock.after(delayMs, () => void action())
  }

  #progressed(isPaused: boolean): void {
    this.#failures = 0
    this.#status.enter(isPaused ? 'retrying' : 'connected')
  }

  async #receive(attempt: Attempt, message: InboundMessage, lost: (error: unknown) => void): Promise<void> {
    if (this.#receiver !== attempt)
      throw new BrokerError('CLOSED', 'Cannot accept an inbound message: the connector has disconnected')
    try {
      await this.#options.queues.publish(this.#connector, message)
      this.#status.current.received++
    } catch (error) {
      const isInvalid = error instanceof BrokerError && error.code === 'INVALID_ARGUMENT'
      const timestamp = error instanceof InboundRefusal ? error.timestamp : 0
      const sender = this.#ownership?.opened?.sender
      if (isInvalid && (await sender?.rejectInbound(message, error.message, 'inbound', timestamp))) return
      lost(new BrokerError('UNAVAILABLE', `Cannot publish an inbound message: ${errorMessage(error)}`))
      throw error
    }
  }
}

function requestedDelayMs(error: unknown): number {
  return error instanceof RetryAfterError ? Math.min(error.retryAfterMs, RETRY_AFTER_MS_MAX) : 0
}
