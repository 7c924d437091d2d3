import type { EventEmitter } from 'node:events'
import { once } from 'node:events'
import type { Http2Server, Http2Session, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2'
import type { Server, ServerUnaryCall, ServerWritableStream, sendUnaryData } from '@grpc/grpc-js'
import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { containBug, logBug } from '../../base/net/fault-boundary.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import { type ApiCaller, checkRole, type Grant, type TenantCheck } from '../access/api-access.ts'
import type { AuditSink } from '../access/audit.ts'
import type { CallerMemory, Charge } from '../access/caller-memory.ts'
import { FairPool, holderOf } from '../access/fair-pool.ts'
import { onReceived } from '../access/input-meter.ts'
import { HandlerBug, type Invocation, invokeStream, invokeUnary } from '../services/invoke.ts'
import type { Handler, Method } from '../services/method.ts'
import { describeCall, isAudited, type OperatorCall } from './call-audit.ts'
import type { CallAuthenticator } from './call-authenticator.ts'
import { CONNECTION_BYTES, streamBytesOf } from './call-memory.ts'
import { detailsOf, REFUSED, RESPONSE_BYTES_MAX, Refusal, statusOf } from './call-status.ts'
import { CONNECT } from './connect.ts'
import { grpc, status } from './library.ts'
import { NODE_AUTH } from './node-proof.ts'
import { openInjector, type StreamRouter } from './server.ts'

export interface GatewayOptions {
  callers: CallAuthenticator
  clock: Clock
  log: Logger
  requestBytesMax: number
  memory: CallerMemory
  /** Throws INVALID_ARGUMENT if the tenant in an operator's request is not a valid name. */
  validateTenant: ((tenant: string) => void) | undefined
}

/**
 * Maximum concurrent gRPC calls from other nodes and from operators. The limits are separate, so that operators cannot
 * use up the capacity that nodes need.
 */
const CALLS_MAX = { nodes: 1_024, operators: 128 }
/** Maximum connections with tenants' tokens. The rest of the port's connections stay free for nodes and operators. */
const TENANT_CONNECTIONS_MAX = 512
/**
 * The default deadline of a unary gRPC call whose caller sets none. If the method defines a longer deadline, that one
 * applies.
 */
const DEADLINE_MS = 30_000
/**
 * The name of the header that carries the authenticated caller's identity through grpc-js to the handler. Any value
 * that the peer sent in this header is overwritten.
 */
const CALLER = 'flockmq-caller'
/** Like {@link CALLER}, for the id of an operator's call. */
const CALL_ID = 'flockmq-call'
/** The HTTP/2 error code that ends a call that was evicted, or whose token was revoked. The caller sees CANCELLED. */
const CANCEL = 0x8
/** Ends a call whose request does not fit into its caller's memory. The caller sees RESOURCE_EXHAUSTED. */
const ENHANCE_YOUR_CALM = 0xb
const STOPPING = 'the node is stopping'

/** An operator's call keeps its charge until its stream has closed and its handler has returned. */
interface ChargedCall {
  readonly charge: Charge
  /** Set for a token of the OpenID provider. */
  readonly grant: Grant | undefined
  receivedBytes: number
  isHandling: boolean
}

type IncomingCall = ServerUnaryCall<Buffer, Buffer> | ServerWritableStream<Buffer, Buffer>

/**
 * Serves the gRPC services of proto/ on the RPC port. They have their own grpc-js server, because grpc-js allows only
 * one message size limit per server. A request's headers are authenticated first, so that an unauthenticated peer
 * cannot make the node buffer its body.
 */
export class ServiceGateway implements StreamRouter {
  audit: AuditSink = () => {}
  tenants: TenantCheck | null = null
  readonly #options: GatewayOptions
  /** Created by the first call, so that a node without peers does not load grpc-js. */
  #grpc: { server: Server; http2: Http2Server } | null = null
  readonly #handlers = new Map<Method, Handler>()
  readonly #methods = new Map<string, Method>()
  #nodeCalls = 0
  readonly #operatorCalls = new FairPool({
    capacity: CALLS_MAX.operators,
    reserve: CALLS_MAX.operators / 4,
    refusal: `more than ${CALLS_MAX.operators} calls are in flight, or the rest is reserved: retry later`,
  })
  readonly #tenantConnections = new FairPool({
    capacity: TENANT_CONNECTIONS_MAX,
    reserve: 0,
    preemptible: true,
    refusal: `tenants already have ${TENANT_CONNECTIONS_MAX} connections to this node: reuse or close some`,
  })
  /** The connections that are charged to a caller. */
  readonly #charged = new WeakMap<Http2Session, Charge>()
  /** The operators' calls whose streams are open, by id. */
  readonly #calls = new Map<string, ChargedCall>()
  #nextCallId = 0
  /** The response streams that are open, which are ended when the node stops. */
  readonly #streams = new Set<AbortController>()
  #state: 'starting' | 'serving' | 'stopping' = 'starting'

  constructor(options: GatewayOptions) {
    this.#options = options
  }

  expose(method: Method, handler: Handler): void {
    this.#methods.set(method.path, method)
    this.#handlers.set(method, handler)
    if (this.#grpc !== null) this.#register(this.#grpc.server, method, handler)
  }

  #createServer(): { server: Server; http2: Http2Server } {
    const server = new (grpc().Server)({
      'grpc.max_receive_message_length': this.#options.requestBytesMax,
      'grpc.max_send_message_length': RESPONSE_BYTES_MAX,
      'grpc.enable_channelz': 0,
    })
    for (const [method, handler] of this.#handlers) this.#register(server, method, handler)
    return { server, http2: openInjector(server).http2 }
  }

  #register(server: Server, method: Method, handler: Handler): void {
    const { path, kind } = method
    const bytes = (value: Buffer) => value
    const fail = (error: unknown) => {
      this.#logIfBug(error, path)
      return statusOf(error)
    }
    // A call that cannot even be failed ends at its deadline, or when its caller cancels it.
    const contain = (error: unknown) => containBug(this.#options.log, { listener: 'rpc', path }, error)
    const unary = (call: ServerUnaryCall<Buffer, Buffer>, respond: sendUnaryData<Buffer>) => {
      this.#whileCharged(call, () => this.#unary(method, handler, call))
        .then(
          (response) => respond(null, response),
          (error: unknown) => respond(fail(error)),
        )
        .catch(contain)
    }
    const stream = (call: ServerWritableStream<Buffer, Buffer>) => {
      this.#whileCharged(call, () => this.#stream(method, handler, call))
        .then(
          () => call.end(),
          (error: unknown) => call.emit('error', fail(error)),
        )
        .catch(contain)
    }
    if (kind === 'unary') server.register(path, unary, bytes, bytes, 'unary')
    else server.register(path, stream, bytes, bytes, 'serverStream')
  }

  /**
   * Records that the node has registered all of its gRPC services. Until now, a call to an unknown method failed with
   * UNAVAILABLE. From now on, it fails with UNIMPLEMENTED.
   */
  markStarted(): void {
    if (this.#state === 'starting') this.#state = 'serving'
  }

  /** Refuses new calls and ends the response streams. Unary calls in flight may finish. */
  stop(): void {
    this.#state = 'stopping'
    for (const stream of this.#streams) stream.abort(new BrokerError('UNAVAILABLE', `The stream ended: ${STOPPING}`))
  }

  get isIdle(): boolean {
    return this.#nodeCalls + this.#operatorCalls.used === 0
  }

  close(): void {
    this.stop()
    this.#grpc?.server.forceShutdown()
  }

  handles(path: string): boolean {
    return path.startsWith('/flockmq.') && path !== CONNECT.path
  }

  prepare(headers: IncomingHttpHeaders): Promise<unknown> | null {
    return this.#options.callers.verify(headers)
  }

  handle(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean {
    let caller: ApiCaller | null | undefined
    let mayStay = false
    try {
      caller = this.#options.callers.identify(stream.session!, headers)
      if (caller !== null) this.#chargeConnection(stream, caller)
      mayStay = true
      this.#admit(stream, headers, caller)
    } catch (error) {
      this.#logIfBug(error, headers[':path']!)
      const method = this.#methods.get(headers[':path']!)
      if (method !== undefined && headers[NODE_AUTH.node] === undefined) {
        const address = stream.session?.socket.remoteAddress ?? ''
        this.#audit({ method, caller: caller ?? null, address, request: null }, error)
      }
      refuse(stream, error)
    }
    return mayStay
  }

  #logIfBug(error: unknown, path: string): void {
    const thrown = error instanceof HandlerBug ? error.cause : error
    if (thrown instanceof BrokerError || thrown instanceof Refusal) return
    logBug(this.#options.log, { listener: 'rpc', path: this.#methods.get(path)?.path }, thrown)
  }

  /** A connection is not closed for its memory during a call, whose own charge decides whether it can be evicted. */
  #chargeConnection(stream: ServerHttp2Stream, caller: ApiCaller): void {
    const charge = this.#charged.get(stream.session!) ?? this.#admitConnection(stream.session!, caller)
    charge.pin()
    stream.once('close', () => charge.unpin())
  }

  #admitConnection(session: Http2Session, caller: ApiCaller): Charge {
    const destroy = (): void => session.destroy()
    const charge = this.#options.memory.take(holderOf(caller), CONNECTION_BYTES, destroy)
    try {
      if (caller.tenant !== null)
        session.once('close', this.#tenantConnections.take(holderOf(caller), 1, destroy).release)
    } catch (error) {
      charge.release()
      throw error
    }
    session.once('close', () => charge.release())
    this.#charged.set(session, charge)
    return charge
  }

  /** Passes an authenticated call to grpc-js, or throws if it must be refused. */
  #admit(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, caller: ApiCaller | null): void {
    const path = headers[':path']!
    const method = this.#methods.get(path)
    if (this.#state === 'stopping') throw new Refusal(status.UNAVAILABLE, STOPPING)
    if (method === undefined) {
      if (this.#state === 'starting') throw new Refusal(status.UNAVAILABLE, 'the node is starting')
      throw new Refusal(
        status.UNIMPLEMENTED,
        `${path.slice(1)} is not served here: check node.roles and the node's version`,
      )
    }
    delete headers[CALL_ID]
    if (caller === null) this.#admitNode(stream)
    else this.#admitOperator(stream, headers, caller, method)
    if (method.kind === 'unary') headers['grpc-timeout'] ??= `${Math.max(DEADLINE_MS, method.deadlineMs)}m`
    headers[CALLER] = Buffer.from(JSON.stringify(caller)).toString('hex')
    this.#grpc ??= this.#createServer()
    this.#grpc.http2.emit('stream', stream, headers)
  }

  #admitNode(stream: ServerHttp2Stream): void {
    if (this.#nodeCalls >= CALLS_MAX.nodes) {
      throw new Refusal(status.RESOURCE_EXHAUSTED, `more than ${CALLS_MAX.nodes} calls are in flight: retry later`)
    }
    this.#nodeCalls++
    stream.once('close', () => this.#nodeCalls--)
  }

  #admitOperator(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, caller: ApiCaller, method: Method): void {
    checkAccess(caller, method)
    const cancel = () => stream.close(CANCEL)
    const share = this.#operatorCalls.take(holderOf(caller), 1, cancel)
    const grant = this.#options.callers.verifiedGrant(headers)
    const unwatch = grant?.watch(cancel) ?? this.#options.callers.watch(headers, cancel)
    const id = String(this.#nextCallId++)
    const charge = this.#options.memory.open(holderOf(caller), cancel)
    // Data may have arrived while the token was verified.
    const charged: ChargedCall = { charge, grant, receivedBytes: stream.readableLength, isHandling: false }
    headers[CALL_ID] = id
    this.#calls.set(id, charged)
    stream.once('close', () => {
      share.release()
      unwatch?.()
      this.#calls.delete(id)
      if (!charged.isHandling) charge.release()
    })
    charge.add(streamBytesOf(headers) + charged.receivedBytes)
    onReceived(stream, ({ length }) => {
      charged.receivedBytes += length
      if (!charge.tryAdd(length)) stream.close(ENHANCE_YOUR_CALM)
    })
    // A unary call is not evicted once its request has arrived, because its outcome would be unknown.
    if (method.kind === 'unary') stream.once('end', share.pin).once('end', () => charge.pin())
  }

  #chargedOf(call: IncomingCall): ChargedCall | undefined {
    return this.#calls.get(String(call.metadata.get(CALL_ID)[0]))
  }

  async #whileCharged<Result>(call: IncomingCall, handle: () => Promise<Result>): Promise<Result> {
    const charged = this.#chargedOf(call)
    if (charged === undefined) return await handle()
    charged.isHandling = true
    try {
      return await handle()
    } finally {
      charged.isHandling = false
      if (this.#chargedOf(call) === undefined) charged.charge.release()
    }
  }

  async #unary(method: Method, handler: Handler, call: IncomingCall): Promise<Buffer> {
    const caller = callerOf(call)
    const audited: OperatorCall | null = caller && {
      method,
      caller,
      address: call.getPeer().replace(/:\d+$/, ''),
      request: null,
    }
    try {
      const { invocation, encode } = await this.#prepare(method, handler, call, new AbortController())
      if (audited !== null) audited.request = invocation.request
      this.#checkTenant(invocation)
      const response = encode(await invokeUnary(invocation))
      // The result of a change is sent in any case.
      if (method.idempotent && !isAudited(method)) this.#chargedOf(call)?.charge.add(response.length)
      this.#audit(audited, null)
      return response
    } catch (error) {
      this.#audit(audited, error)
      throw error
    }
  }

  /**
   * Reports an operator's gRPC call to the audit log. `call` is null for calls from other nodes, which are not audited.
   */
  #audit(call: OperatorCall | null, error: unknown): void {
    if (call !== null && isAudited(call.method)) this.audit(describeCall(call, error))
  }

  async #stream(method: Method, handler: Handler, call: ServerWritableStream<Buffer, Buffer>): Promise<void> {
    if (this.#state === 'stopping') throw new BrokerError('UNAVAILABLE', `The stream ended: ${STOPPING}`)
    const aborter = new AbortController()
    const { signal } = aborter
    this.#streams.add(aborter)
    const caller = callerOf(call)
    const unwatch = this.tenants?.watch(() => {
      const refusal = caller && this.tenants!.callRefusal(caller, null)
      if (refusal) aborter.abort(refusal)
    })
    try {
      const { invocation, encode } = await this.#prepare(method, handler, call, aborter)
      this.#checkTenant(invocation)
      for await (const response of invokeStream(invocation)) {
        // Wait for buffer space. An abort during the wait is ignored here, because the next loop iteration throws its
        // reason.
        if (!call.write(encode(response))) await once(call, 'drain', { signal }).catch(() => {})
      }
    } finally {
      unwatch?.()
      this.#streams.delete(aborter)
    }
  }

  /** Decodes the request. grpc-js enforces the deadline, by cancelling the call. */
  async #prepare(method: Method, handler: Handler, call: IncomingCall, aborter: AbortController) {
    const events: EventEmitter = call
    events.on('cancelled', () => aborter.abort())
    const charged = this.#chargedOf(call)
    const caller = callerOf(call)
    if (caller !== null && charged === undefined)
      throw new BrokerError('CANCELLED', 'Call cancelled: the caller has left')
    const codec = (await import('./message-codec.ts')).codecOf(method)
    // A compressed request is larger than what was received.
    const request = codec.decodeRequest(call.request, (decodedBytes) =>
      charged?.charge.add(call.request.length - charged.receivedBytes + decodedBytes),
    )
    if (caller !== null && method.tenantField !== undefined) await this.tenants?.catchUp()
    const authorization = call.metadata.get('authorization')[0]?.toString()
    if (
      caller !== null &&
      !(charged?.grant?.isValid() ?? this.#options.callers.stillIdentifies(authorization, caller))
    ) {
      throw new BrokerError('NOT_AUTHORIZED', 'Invalid token: it was deleted, changed or expired during the call')
    }
    const deadlineMs = Math.max(1, Number(call.getDeadline()) - Date.now())
    const { clock } = this.#options
    const from = call.metadata.get(NODE_AUTH.node)[0] as NodeId | undefined
    const invocation: Invocation = {
      method,
      handler,
      request,
      caller,
      from,
      deadlineMs,
      signal: aborter.signal,
      clock,
      charge: charged?.charge,
    }
    return { invocation, encode: codec.encodeResponse }
  }

  #checkTenant({ caller, method, request }: Invocation): void {
    if (caller === null || method.tenantField === undefined) return
    const tenant = (request as Record<string, string | null>)[method.tenantField]!
    checkTenant(caller, method.tenantField, tenant)
    if (tenant !== null) this.#options.validateTenant?.(tenant)
    const refusal = this.tenants?.callRefusal(caller, isAudited(method) ? tenant : null)
    if (refusal) throw refusal
  }
}

function callerOf(call: IncomingCall): ApiCaller | null {
  return JSON.parse(Buffer.from(String(call.metadata.get(CALLER)[0]), 'hex').toString())
}

/** Throws NOT_AUTHORIZED unless the operator may call the method for at least one tenant. */
function checkAccess(caller: ApiCaller, { name, access, tenantField }: Method): void {
  if (access === 'node')
    throw new BrokerError('NOT_AUTHORIZED', `${name} can only be called by the nodes of the cluster`)
  if (caller.tenant !== null && tenantField === undefined) {
    const message = `This operation requires a cluster-wide token, but "${caller.name}" is restricted to tenant "${caller.tenant}"`
    throw new BrokerError('NOT_AUTHORIZED', message)
  }
  checkRole(caller, access)
}

function checkTenant({ name, tenant }: ApiCaller, tenantField: string, requested: string | null): void {
  if (tenant === null || requested === tenant) return
  const message = `The token "${name}" is restricted to tenant "${tenant}": set ${tenantField} to "${tenant}"`
  throw new BrokerError('NOT_AUTHORIZED', message)
}

/** Sends a gRPC response that has only a status, and discards the request as it arrives. */
function refuse(stream: ServerHttp2Stream, error: unknown): void {
  if (stream.headersSent || stream.destroyed) return void stream.destroy()
  const refusal =
    error instanceof Refusal
      ? error
      : new Refusal(error instanceof BrokerError ? ERRORS[error.code].grpc : status.INTERNAL, (error as Error).message)
  const headers = {
    ':status': 200,
    'content-type': 'application/grpc+proto',
    'grpc-status': refusal.code,
    'grpc-message': encodeURI(detailsOf(refusal.message)),
    [REFUSED]: 'true',
    ...refusal.trailers,
  }
  stream.respond(headers, { endStream: true })
  stream.resume()
}
