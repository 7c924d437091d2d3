import type { Socket } from 'node:net'
import type { ChannelOptions, Client, Metadata, StatusObject } from '@grpc/grpc-js'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import { NotExecutedError, UnreachableError } from '../services/transport.ts'
import { errorOf, isRefusal, RESPONSE_BYTES_MAX } from './call-status.ts'
import type { Dialer } from './dialer.ts'
import { grpc, status } from './library.ts'
import { type Claim, NODE_AUTH, type NodeIdentity, newNonce, prove, verify } from './node-proof.ts'
import { targetOf } from './resolver.ts'
import { DIAL_OPTIONS } from './transport.ts'

const OPTIONS: ChannelOptions = {
  ...DIAL_OPTIONS,
  'grpc.max_receive_message_length': RESPONSE_BYTES_MAX,
  // Do not limit the request size here, because the receiving node enforces its own limit.
  'grpc.max_send_message_length': -1,
}
const HANDSHAKE_MS_MAX = 5_000
/**
 * Time in ms after which an unused connection is closed. It is below the server's 15 s idle timeout, so that the server
 * never closes the connection just as a call starts.
 */
const IDLE_MS = 12_000

export interface ConnectionParts {
  identity: NodeIdentity
  dialer: Dialer
  clock: Clock
  closed: () => void
}

/**
 * One authenticated HTTP/2 connection to another node's gRPC services. It never reconnects; after a failure, a new
 * instance replaces it.
 */
export class ServiceConnection {
  readonly client: Client
  readonly node: Member
  /** The number of gRPC calls that are using this connection or waiting for its handshake. */
  calls = 0
  /** True if the connection accepts no new calls. It closes when its running calls have finished. */
  retired = false
  /** Why the connection was closed, or null while it is open. */
  closedBecause: string | null = null
  readonly #parts: ConnectionParts
  #socket: Socket | null = null
  #handshake: Promise<void> | null = null
  #challenge = ''
  #cancelIdle: () => void = () => {}

  constructor(node: Member, parts: ConnectionParts) {
    this.node = node
    this.#parts = parts
    const credentials = parts.dialer.credentialsFor(node.id, (socket) => {
      if (this.closedBecause !== null || this.#socket !== null) return void socket.destroy()
      this.#socket = socket
      socket.once('close', () => this.retire())
    })
    this.client = new (grpc().Client)(targetOf(node.rpc ?? ''), credentials, OPTIONS)
  }

  acquire(): void {
    this.calls++
    this.#cancelIdle()
  }

  release(): void {
    if (--this.calls > 0 || this.closedBecause !== null) return
    if (this.retired) this.close('the connection was replaced')
    else this.#cancelIdle = this.#parts.clock.after(IDLE_MS, () => this.close('the connection was idle'))
  }

  /**
   * Resolves once both nodes have authenticated each other. The first call starts the handshake.
   * @param path the gRPC method that the handshake calls are sent to
   */
  ready(path: string): Promise<void> {
    this.#handshake ??= this.#authenticate(path).catch((error: unknown) => {
      this.retire()
      throw error
    })
    return this.#handshake
  }

  /**
   * Returns the gRPC metadata (headers) that authenticates this node when it calls the method `path` on this
   * connection.
   */
  metadataFor(path: string): Metadata {
    const { identity } = this.#parts
    const metadata = new (grpc().Metadata)()
    metadata.set(NODE_AUTH.node, identity.node)
    if (this.#challenge === '') return metadata
    metadata.set(NODE_AUTH.challenge, this.#challenge)
    metadata.set(NODE_AUTH.proof, prove(identity, this.#claim('caller', path)))
    return metadata
  }

  retire(): void {
    this.retired = true
    if (this.calls === 0) this.close('the connection was replaced')
  }

  /** Closes the connection, which fails its calls. */
  close(reason: string): void {
    if (this.closedBecause !== null) return
    this.closedBecause = reason
    this.retired = true
    this.#cancelIdle()
    this.client.close()
    this.#socket?.destroy()
    this.#parts.closed()
  }

  async #authenticate(path: string): Promise<void> {
    const { identity } = this.#parts
    this.#challenge = await this.#exchange(path, this.metadataFor(path), NODE_AUTH.challenge)
    const nonce = newNonce(identity)
    const metadata = this.metadataFor(path)
    metadata.set(NODE_AUTH.nonce, nonce)
    const proof = await this.#exchange(path, metadata, NODE_AUTH.proof)
    const [node, mac = ''] = proof.split(' ')
    if (node !== this.node.id || !verify(identity, this.#claim('target', nonce), mac)) {
      throw new NotExecutedError(
        `Cannot authenticate node ${this.node.name}: the process at ${this.node.rpc} did not prove that it is that node`,
      )
    }
  }

  /**
   * Performs one step of the authentication handshake, as a gRPC call with an empty body. The other node rejects the
   * call and puts its response in the gRPC trailers. Returns the value of the trailer named `trailer`.
   */
  async #exchange(path: string, metadata: Metadata, trailer: string): Promise<string> {
    const bytes = (value: Buffer) => value
    const options = { deadline: Date.now() + HANDSHAKE_MS_MAX }
    const result = await new Promise<StatusObject>((resolve) => {
      if (this.closedBecause !== null) throw this.unreachable(this.closedBecause)
      this.client
        .makeUnaryRequest(path, bytes, bytes, Buffer.alloc(0), metadata, options, () => {})
        .on('status', resolve)
    })
    const [value] = result.metadata.get(trailer)
    if (value !== undefined) return String(value)
    if (isRefusal(result.metadata)) throw errorOf(result, this.node.name)
    throw this.unreachable(this.closedBecause ?? `cannot connect to ${this.node.rpc} (${causeOf(result)})`)
  }

  unreachable(reason: string): NotExecutedError {
    return new UnreachableError(this.node, reason)
  }

  #claim(signer: Claim['signer'], subject: string): Claim {
    return { signer, caller: this.#parts.identity.node, target: this.node.id, challenge: this.#challenge, subject }
  }
}

/** Extracts the socket error from the long status message of grpc-js. */
function causeOf({ code, details }: StatusObject): string {
  if (code === status.DEADLINE_EXCEEDED) return `no response within ${HANDSHAKE_MS_MAX / 1_000} s`
  return /\bE[A-Z]{4,}\b/.exec(details)?.[0] ?? details
}
