import { BrokerError } from '../../base/errors.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import { describeTooOld, isTooOld } from '../../cluster/oldest-peer.ts'
import { shownState } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import { LISTING_MS } from '../no-response.ts'
import type { ServiceRegistry } from '../registry/contract.ts'
import type {
  BroadcastOptions,
  BroadcastResult,
  ServiceCallOptions,
  ServiceClient,
  ServiceDefinition,
  Stub,
} from './contract.ts'
import { type Invocation, invokeStream, invokeUnary, timeoutOf } from './invoke.ts'
import { type Handler, type Method, methodsOf } from './method.ts'
import { typesOf, withDefaults } from './schema.ts'
import { type CallLimits, NotExecutedError, type ServiceTransport, UnreachableError } from './transport.ts'

/** The service discovery name for services that run on every node. */
export const EVERY_NODE = 'node'

/** Maximum number of nodes that one service call tries. */
const ATTEMPTS_MAX = 3
const LIVENESS_POLL_MS = 1_000

export interface ClientParts {
  /**
   * Returns all members of the cluster. That includes this process, and the worker processes that serve MQTT clients
   * for a node.
   */
  members: () => readonly Member[]
  registry: ServiceRegistry
  transport: ServiceTransport
  localHandler: (method: Method) => Handler | null
  clock: Clock
  random: Random
}

interface Call extends CallLimits {
  method: Method
  request: object
}

/** Routes the calls of one service: to the local server or to another node. */
export class ClusterServiceClient<Server> implements ServiceClient<Server> {
  readonly any: Stub<Server>
  readonly remote: Stub<Server>
  readonly #role: string | null
  readonly #methods: readonly Method[]
  readonly #parts: ClientParts

  constructor(service: ServiceDefinition<Server>, parts: ClientParts) {
    this.#role = service.role
    this.#methods = methodsOf(service)
    this.#parts = parts
    this.any = this.#stub((method) =>
      parts.localHandler(method) === null ? this.#candidates(method) : [this.#member(this.self)],
    )
    this.remote = this.#stub((method) => this.#candidates(method))
  }

  get self(): NodeId {
    return this.#parts.members().find(({ self }) => self)!.id
  }

  on(node: NodeId): Stub<Server> {
    return this.#stub(() => [this.#member(node)])
  }

  async all<Response>(
    call: (stub: Stub<Server>, node: Member) => Promise<Response>,
    { only = null, withWorkers = false, deadlineMs = LISTING_MS, conclusive = false }: BroadcastOptions = {},
  ): Promise<BroadcastResult<Response>> {
    const result: BroadcastResult<Response> = { answers: [], silent: [] }
    const members = conclusive ? this.#possiblyRunning() : this.#members()
    const targets = members.filter(({ id, parent }) => only === null || id === only || (withWorkers && parent === only))
    await Promise.all(
      targets.map(async (node) => {
        try {
          if (node.state === 'dead') throw new BrokerError('UNAVAILABLE', `it is ${shownState(node)}`)
          const answer = await call(
            this.#stub(() => [node], deadlineMs),
            node,
          )
          result.answers.push({ node, answer })
        } catch (error) {
          if (!(error instanceof BrokerError)) throw error
          const silent = { node: node.name, error: error.message.replaceAll(node.id, node.name) }
          // If a node is unreachable, the calls to all of its worker processes fail with the same error. List the node
          // only once.
          const isListed = result.silent.some((each) => each.node === silent.node && each.error === silent.error)
          if (!isListed) result.silent.push(silent)
        }
      }),
    )
    return result
  }

  alive(): NodeId[] {
    return this.#members().flatMap(({ id, state, parent }) => (state === 'dead' || parent !== undefined ? [] : [id]))
  }

  /**
   * Returns the cluster members that this RPC client can call. A dead worker process is left out, because it has no
   * MQTT clients left to report on. Its parent node is still called, and either responds or is reported as unreachable.
   */
  #members(): Member[] {
    return this.#serving().filter(({ state, parent }) => state !== 'dead' || parent === undefined)
  }

  /** A node that is down stands for its workers. */
  #possiblyRunning(): Member[] {
    const alive = this.alive()
    const hasLiveParent = ({ parent }: Member) => parent === undefined || alive.includes(parent as NodeId)
    return this.#serving().filter((member) => !member.stopped && (member.state !== 'dead' || hasLiveParent(member)))
  }

  #serving(): Member[] {
    const role = this.#role
    return this.#parts
      .members()
      .filter(({ state, roles }) => state !== 'left' && (role === null || roles.includes(role)))
  }

  #member(id: NodeId): Member {
    const node = this.#parts.members().find((member) => member.id === id)
    if (node === undefined) throw new NotExecutedError(`Node ${id} is not a member of the cluster`)
    if (node.state === 'dead' || node.state === 'left') {
      throw new UnreachableError(node, `it is ${shownState(node)}`)
    }
    return node
  }

  /**
   * Returns the other nodes that could serve a call of `method`, in the order in which to try them. Nodes that SWIM
   * suspects come last.
   */
  #candidates(method: Method): Member[] {
    const { registry, random } = this.#parts
    const name = this.#role ?? EVERY_NODE
    const accepting = new Set(registry.instances(name).flatMap(({ node, draining }) => (draining ? [] : [node])))
    const nodes = this.#members().filter(
      ({ id, state, self, version }) => !self && accepting.has(id) && state !== 'dead' && !isTooOld(version),
    )
    if (nodes.length === 0) {
      throw new NotExecutedError(
        `Cannot call ${method.name}: no node with the node role ${name} is up and not draining`,
      )
    }
    const first = random.below(nodes.length)
    return [...nodes.slice(first), ...nodes.slice(0, first)]
      .sort((a, b) => Number(a.state !== 'alive') - Number(b.state !== 'alive'))
      .slice(0, ATTEMPTS_MAX)
  }

  #stub(targets: (method: Method) => Member[], defaultDeadlineMs?: number): Stub<Server> {
    const entries = this.#methods.map((method) => [
      method.key,
      (request: object, { deadlineMs = defaultDeadlineMs ?? method.deadlineMs, signal }: ServiceCallOptions = {}) => {
        const call = { method, request, deadlineMs, signal }
        return method.kind === 'unary' ? this.#unary(targets, call) : this.#stream(targets, call)
      },
    ])
    return Object.fromEntries(entries) as Stub<Server>
  }

  async #unary(targets: (method: Method) => Member[], call: Call): Promise<object> {
    const { method, request } = call
    let failure: unknown
    for (const { node, limits } of this.#attempts(targets(method), call, () => failure)) {
      try {
        if (node.self) return await invokeUnary(this.#invocation(node, { ...call, ...limits }))
        if (method.endsWithNode) return await this.#whileAlive(node, { ...call, ...limits })
        return await this.#parts.transport.unary(node, method, request, limits)
      } catch (error) {
        failure = error
      }
    }
    throw failure
  }

  async #whileAlive(node: Member, { method, request, deadlineMs, signal }: Call): Promise<object> {
    const { clock, transport } = this.#parts
    const death = new AbortController()
    const check = () => {
      if (this.#serving().some(({ id, state }) => id === node.id && state !== 'dead'))
        cancel = clock.after(LIVENESS_POLL_MS, check)
      else death.abort(new BrokerError('TIMEOUT', `No response to ${method.name}: node ${node.name} is down`))
    }
    let cancel = clock.after(LIVENESS_POLL_MS, check)
    try {
      const limits = { deadlineMs, signal: signal ? AbortSignal.any([signal, death.signal]) : death.signal }
      return await transport.unary(node, method, request, limits)
    } finally {
      cancel()
    }
  }

  /**
   * Runs a streaming RPC. After a failure it tries another node, but only if no response has arrived yet, because that
   * node would restart the stream from the beginning.
   */
  async *#stream(targets: (method: Method) => Member[], call: Call): AsyncGenerator<object> {
    const { method, request } = call
    let failure: unknown
    let started = false
    for (const { node, limits } of this.#attempts(targets(method), call, () => failure)) {
      try {
        const responses = node.self
          ? invokeStream(this.#invocation(node, { ...call, ...limits }))
          : this.#parts.transport.stream(node, method, request, limits)
        for await (const response of responses) {
          started = true
          yield response
        }
        return
      } catch (error) {
        if (started) throw error
        failure = error
      }
    }
    throw failure
  }

  /**
   * Drives the retries of an RPC: yields each attempt for the caller to run. Stops after a failure that must not be
   * retried. All attempts share one deadline.
   */
  *#attempts(nodes: Member[], { method, deadlineMs, signal }: Call, lastFailure: () => unknown) {
    const { clock } = this.#parts
    const startMs = clock.monotonic()
    const remaining = (): CallLimits => {
      const remainingMs = Math.ceil(deadlineMs - (clock.monotonic() - startMs))
      if (remainingMs <= 0) throw timeoutOf(method, deadlineMs)
      return { deadlineMs: remainingMs, signal }
    }
    for (const node of nodes) {
      if (isTooOld(node.version)) throw new NotExecutedError(describeTooOld(node.name, node.version))
      yield { node, limits: remaining() }
      if (!mayFailOver(method, lastFailure())) return
    }
  }

  /** Prepares a call to this node's own server. */
  #invocation(node: Member, call: Call): Invocation {
    const { method } = call
    const { localHandler, clock } = this.#parts
    const handler = localHandler(method)
    if (handler === null) throw new NotExecutedError(`Node ${node.name} does not serve ${method.service}`)
    return { ...call, request: withDefaults(typesOf(method).request, call.request), handler, caller: null, clock }
  }
}

function mayFailOver(method: Method, error: unknown): boolean {
  if (error instanceof NotExecutedError) return true
  return method.idempotent && error instanceof BrokerError && error.code === 'UNAVAILABLE'
}
