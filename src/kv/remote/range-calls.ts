import { BrokerError } from '../../base/errors.ts'
import type { NodeId } from '../../domain/ids.ts'
import { CHANNEL, type IncomingCall, type Peers, type RequestChannel } from '../../rpc/index.ts'
import { HOLD_MS } from '../client/client.ts'
import type { BatchCallback, CommandBatch, QueryCallback, QueryRequest, RangeTransport } from '../client/transport.ts'
import { createFrameReader } from '../raft/frame-bytes.ts'
import type { ResponseCodec } from '../range/client-sessions.ts'
import type { KeySpaceName, RangeDescriptor } from '../range/coprocessor.ts'
import { BYTES } from './bytes-codec.ts'
import {
  type CallCodec,
  decodeBatch,
  decodeRequest,
  decodeResponses,
  encodeBatch,
  encodeRequest,
  encodeResponses,
  keySpaceOf,
} from './call-codec.ts'
import { MemoryAcks } from './memory-acks.ts'

const PROPOSE: RequestChannel<Uint8Array, Uint8Array> = {
  type: 'request',
  number: CHANNEL.propose,
  name: 'propose',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: BYTES,
  answer: BYTES,
}

const QUERY: RequestChannel<Uint8Array, Uint8Array> = {
  type: 'request',
  number: CHANNEL.query,
  name: 'query',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: BYTES,
  answer: BYTES,
}

/** Returns why a batch or query for a local replica is refused, or null. `from` may be this node. */
type Refusal = (
  from: NodeId,
  keySpace: KeySpaceName,
  request: { keys: readonly Uint8Array[]; commands?: readonly unknown[] },
) => BrokerError | null

type AnyTransport = RangeTransport<unknown, unknown, unknown, unknown>

interface Served {
  transport: AnyTransport
  codec: CallCodec<unknown>
}

/**
 * Sends proposals and queries to ranges on other stores, and serves such calls for local ranges. A store's id is its
 * node's id.
 */
export class RangeCalls {
  readonly #peers: Peers
  readonly #refusal: Refusal
  readonly #defer: (callback: () => void) => void
  readonly #served = new Map<KeySpaceName, Served>()
  readonly #receipts: MemoryAcks
  /** The callbacks that abort pending RPC calls, by the id of the destination store. */
  readonly #waiting = new Map<string, Set<() => void>>()

  /** @param defer runs a callback asynchronously, like `setImmediate` */
  constructor(peers: Peers, defer: (callback: () => void) => void, refusal: Refusal = () => null) {
    this.#refusal = refusal
    this.#peers = peers
    this.#defer = defer
    this.#receipts = new MemoryAcks(peers)
    peers.watchLinks((node, kind, state) => {
      if (kind === PROPOSE.kind && state === 'waiting') this.#abortCallsTo(node)
    })
    peers.handleRequests(PROPOSE, (frame, call) => this.#answer(call, () => this.#propose(frame, call)))
    peers.handleRequests(QUERY, (frame, call) => this.#answer(call, () => this.#query(frame, call)))
  }

  /**
   * Registers a key space and returns a transport to all its replicas: local ones by direct call, remote ones by RPC.
   *
   * @param knownRanges returns all ranges known to this node; it may be stale
   */
  join<Command, Response, Query, QueryResult>(
    keySpace: KeySpaceName,
    local: RangeTransport<Command, Response, Query, QueryResult>,
    codec: CallCodec<Command>,
    knownRanges: () => readonly RangeDescriptor[],
  ): RangeTransport<Command, Response, Query, QueryResult> {
    this.#served.set(keySpace, { transport: local as AnyTransport, codec: codec as CallCodec<unknown> })
    const isHere = (store: string) => store === this.#peers.node || store === ''
    return {
      here: this.#peers.node,
      propose: (store, batch, answer) => {
        if (!isHere(store)) return this.#sendBatch(keySpace, store, batch, codec, answer)
        const refusal = this.#refusal(this.#peers.node, keySpace, batch)
        if (refusal === null) local.propose(store, batch, answer)
        else this.#defer(() => answer(refusal, []))
      },
      query: (store, request, answer) => {
        if (!isHere(store)) return this.#sendQuery(keySpace, store, request, codec.values, answer)
        // The other reads only locate sessions, and one of them may serve several tenants.
        const refusal = request.linearizable ? this.#refusal(this.#peers.node, keySpace, { keys: [request.key] }) : null
        if (refusal === null) local.query(store, request, answer)
        else this.#defer(() => answer(refusal, null))
      },
      abandon: ({ replicas }) => {
        for (const { store } of replicas) this.#peers.resetIfStalled(store as NodeId, PROPOSE.kind)
      },
      knownRanges: () => [...knownRanges(), ...local.knownRanges()],
      schedule: (flush) => local.schedule(flush),
    }
  }

  #sendBatch<Command, Response>(
    keySpace: KeySpaceName,
    store: string,
    batch: CommandBatch<Command>,
    codec: CallCodec<Command>,
    answer: BatchCallback<Response>,
  ): void {
    const receipt = batch.early ? this.#receipts.expect(batch.run.stream, () => answer(null, null)) : 0
    const frame = encodeBatch(keySpace, batch, codec, receipt)
    const decode = (bytes: Uint8Array) => decodeResponses<Response>(bytes, codec.values)
    this.#call(store, PROPOSE, frame, decode, (error, responses) => {
      if (receipt > 0) this.#receipts.forget(receipt)
      answer(error, responses ?? [])
    })
  }

  #sendQuery<Query, QueryResult>(
    keySpace: KeySpaceName,
    store: string,
    request: QueryRequest<Query>,
    values: ResponseCodec,
    answer: QueryCallback<QueryResult>,
  ): void {
    const frame = encodeRequest(keySpace, request, values)
    this.#call(store, QUERY, frame, (bytes) => values.decode(bytes)[0] as QueryResult, answer)
  }

  #call<Value>(
    store: string,
    channel: RequestChannel<Uint8Array, Uint8Array>,
    frame: Uint8Array,
    decode: (bytes: Uint8Array) => Value,
    answer: (error: BrokerError | null, value: Value | null) => void,
  ): void {
    // If the connection to the target node is down, fail the call immediately, because finding another leader is
    // quicker than reconnecting. The caller can safely retry, because ranges ignore duplicate commands.
    if (this.#peers.linkState(store as NodeId, channel.kind) === 'waiting') {
      this.#defer(() => answer(linkDownError(store), null))
      return
    }
    const waiting = this.#waitingFor(store)
    const options = { deadlineMs: HOLD_MS }
    const pending = this.#peers.request(store as NodeId, channel, frame, options, (error, bytes) => {
      if (!waiting.delete(abort)) return
      if (error !== null || bytes === null) return answer(error === null ? unreadable() : asRetryable(error), null)
      let value: Value
      try {
        value = decode(bytes)
      } catch (cause) {
        return answer(unreadable(cause), null)
      }
      answer(null, value)
    })
    const abort = () => {
      pending.cancel()
      answer(linkDownError(store), null)
    }
    waiting.add(abort)
  }

  #waitingFor(store: string): Set<() => void> {
    let waiting = this.#waiting.get(store)
    if (waiting === undefined) {
      waiting = new Set()
      this.#waiting.set(store, waiting)
    }
    return waiting
  }

  #abortCallsTo(store: string): void {
    const waiting = this.#waiting.get(store)
    if (waiting === undefined) return
    const all = [...waiting]
    waiting.clear()
    for (const abort of all) abort()
  }

  #propose(frame: Uint8Array, call: IncomingCall<Uint8Array>): void {
    const cursor = createFrameReader(frame, 'a batch of commands')
    const keySpace = keySpaceOf(cursor)
    const { transport, codec } = this.#of(keySpace)
    const batch = decodeBatch(cursor, codec)
    const refusal = this.#refusal(call.from, keySpace, batch)
    if (refusal !== null) throw refusal
    transport.propose(this.#peers.node, batch, (error, responses) => {
      if (error !== null) call.fail(error)
      else if (responses === null) this.#receipts.send(call.from, batch.run.stream, batch.receipt)
      else call.answer(encodeResponses(responses, codec.values))
    })
  }

  #query(frame: Uint8Array, call: IncomingCall<Uint8Array>): void {
    const cursor = createFrameReader(frame, 'a range query')
    const keySpace = keySpaceOf(cursor)
    const { transport, codec } = this.#of(keySpace)
    const request = decodeRequest(cursor, codec.values)
    const refusal = this.#refusal(call.from, keySpace, { keys: [request.key] })
    if (refusal !== null) throw refusal
    transport.query(this.#peers.node, request, (error, answer) => {
      if (error !== null) call.fail(error)
      else call.answer(codec.values.encode([answer]))
    })
  }

  #of(keySpace: KeySpaceName): Served {
    const served = this.#served.get(keySpace)
    if (served !== undefined) return served
    throw new BrokerError('RANGE_NOT_FOUND', `This node stores no "${keySpace}" data`)
  }

  /** Runs a request handler, turning any exception into an error response. */
  #answer(call: IncomingCall<Uint8Array>, work: () => void): void {
    try {
      work()
    } catch (error) {
      const failed = new BrokerError(
        'INVALID_ARGUMENT',
        'Cannot decode an RPC request that another node sent to a local range replica',
        { cause: error },
      )
      call.fail(error instanceof BrokerError ? error : failed)
    }
  }
}

function linkDownError(store: string): BrokerError {
  return new BrokerError('UNAVAILABLE', `The connection to node "${store}" is down`)
}

/**
 * Converts a remote node's NOT_FOUND error to the retryable UNAVAILABLE. A starting node accepts connections before its
 * store is open, and returns NOT_FOUND until then.
 */
function asRetryable(error: BrokerError): BrokerError {
  return error.code === 'NOT_FOUND' ? new BrokerError('UNAVAILABLE', error.message, { cause: error }) : error
}

function unreadable(cause?: unknown): BrokerError {
  return new BrokerError('UNAVAILABLE', 'Cannot decode the RPC response from a range replica on another node', {
    cause,
  })
}
