import type { ServiceError } from '@grpc/grpc-js'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { NodeId } from '../../domain/ids.ts'
import { RunningCall } from '../services/invoke.ts'
import type { Method } from '../services/method.ts'
import { type CallLimits, NotExecutedError, type ServiceTransport, UnreachableError } from '../services/transport.ts'
import { errorOf } from './call-status.ts'
import type { Dialer } from './dialer.ts'
import type { NodeIdentity } from './node-proof.ts'
import { ServiceConnection } from './service-connection.ts'

/** Maximum calls on one connection. HTTP/2 runs 64 of them at a time, and the others wait. */
const CALLS_MAX = 4_096

/** Calls the typed services of other nodes over gRPC, with one cached connection per node. */
export class ServiceConnections implements ServiceTransport {
  readonly #identity: NodeIdentity
  readonly #clock: Clock
  /** All open connections. This includes those that take no new calls but are still finishing earlier ones. */
  readonly #open = new Set<ServiceConnection>()
  readonly #dialer: Dialer
  #closed = false

  constructor(identity: NodeIdentity, dialer: Dialer, clock: Clock) {
    this.#identity = identity
    this.#dialer = dialer
    this.#clock = clock
  }

  async unary(node: Member, method: Method, request: object, limits: CallLimits): Promise<object> {
    // On the wire, gRPC sends a unary response as a stream of one message. Read that stream to its end, because the
    // call's status arrives last.
    let response: object | undefined
    for await (const each of this.stream(node, method, request, limits)) response ??= each
    if (response !== undefined) return response
    throw new BrokerError('UNAVAILABLE', `Node ${node.name} sent no response to ${method.name}`)
  }

  async *stream(node: Member, method: Method, request: object, limits: CallLimits): AsyncGenerator<object> {
    const { path } = method
    const connection = this.#connectionTo(node)
    const deadline = Date.now() + limits.deadlineMs
    const running = new RunningCall({ ...limits, method, caller: null, clock: this.#clock })
    let cancel = () => {}
    connection.acquire()
    try {
      await running.wait(() => connection.ready(path))
      const { encodeRequest, decodeResponse } = (await import('./message-codec.ts')).codecOf(method)
      if (connection.closedBecause !== null) throw connection.unreachable(connection.closedBecause)
      const metadata = connection.metadataFor(path)
      const call = connection.client.makeServerStreamRequest(path, encodeRequest, decodeResponse, request, metadata, {
        deadline,
      })
      cancel = () => call.cancel()
      const next = responsesOf(call, (error) => failureOf(error, connection))
      for (let response = await running.wait(next); response !== null; response = await running.wait(next))
        yield response
    } catch (error) {
      // A timeout may mean that the network has silently dropped the connection, so use a new one for later calls.
      if (error instanceof BrokerError && error.code === 'TIMEOUT') connection.retire()
      throw error
    } finally {
      cancel()
      running.end()
      connection.release()
    }
  }

  /** Makes later calls open new connections. Calls in flight finish on their existing ones. */
  retireAll(): void {
    for (const connection of this.#open) connection.retire()
  }

  disconnect(node: NodeId): void {
    for (const connection of this.#open) if (connection.node.id === node) connection.close('it stopped or restarted')
  }

  close(): void {
    this.#closed = true
    for (const connection of this.#open) connection.close('this node is stopping')
  }

  #connectionTo(node: Member): ServiceConnection {
    if (this.#closed) throw new NotExecutedError(`Cannot call node ${node.name}: this node is stopping`)
    if (node.rpc === null) throw new UnreachableError(node, 'it has no RPC address')
    for (const connection of this.#open) {
      if (connection.node.id !== node.id || connection.retired) continue
      if (connection.node.rpc !== node.rpc) connection.retire()
      else if (connection.calls < CALLS_MAX) return connection
      else throw new BrokerError('OVERLOADED', `${CALLS_MAX} calls to node ${node.name} are in flight: retry later`)
    }
    try {
      const closed = () => void this.#open.delete(connection)
      const connection = new ServiceConnection(node, {
        identity: this.#identity,
        dialer: this.#dialer,
        clock: this.#clock,
        closed,
      })
      this.#open.add(connection)
      return connection
    } catch (error) {
      // The address comes from the peer's gossip metadata and may be invalid.
      throw new UnreachableError(node, errorMessage(error))
    }
  }
}

/**
 * Returns a function that reads the next response, or null after the last. Unlike the stream's own iterator, it returns
 * the responses that arrived before a failure, and only then throws.
 */
function responsesOf(
  call: NodeJS.ReadableStream,
  convert: (error: ServiceError) => BrokerError,
): () => Promise<object | null> {
  let ended = false
  let failure: BrokerError | null = null
  let wake = () => {}
  call.on('error', (error: ServiceError) => {
    failure = convert(error)
  })
  call.on('readable', () => wake())
  call.on('status', () => {
    ended = true
    wake()
  })
  return async () => {
    for (;;) {
      const response: unknown = call.read()
      if (response !== null) return response as object
      if (failure !== null) throw failure
      if (ended) return null
      await new Promise<void>((resolve) => {
        wake = resolve
      })
    }
  }
}

function failureOf(error: ServiceError, { node, closedBecause }: ServiceConnection): BrokerError {
  if (closedBecause === null) return errorOf(error, node.name)
  return new BrokerError('UNAVAILABLE', `The call to node ${node.name} failed: ${closedBecause}`)
}
