/**
 * The only use of Node's internals: taking the libuv handle of an accepted connection before Node wraps it in a
 * `net.Socket`.
 *
 * These internals are the same in Node 20 to 26. The handle's write methods differ and are not used. If an internal is
 * missing or forbidden (`--permission`), the listener falls back to the 'connection' event, with the same behaviour.
 */
import type { ChildProcess } from 'node:child_process'
import { type OnReadOpts, type Server, Socket } from 'node:net'
import { getSystemErrorName } from 'node:util'

/**
 * Maximum number of newly accepted sockets whose handling is deferred to a later event loop turn. Further sockets are
 * handled immediately.
 */
const WAITING_MAX = 256

/** The libuv handle of an accepted connection. Methods that return a number return 0 or a libuv error. */
export interface Handle {
  /** The socket's file descriptor. It is negative on Windows. */
  readonly fd: number
  /**
   * Called after each read from the socket. To get the number of bytes read, or the error, it calls {@link lastRead}.
   */
  onread: (this: Handle) => undefined
  /** Makes all reads from the socket use the given buffer instead of allocating one each. */
  useUserBuffer(buffer: Buffer): void
  readStart(): number
  readStop(): number
  shutdown(request: object): number
  close(closed?: (this: Handle) => void): void
  // The following TCP methods do not exist on the handle of a unix socket.
  getpeername?(peer: { address: string; port: number }): number
  setNoDelay?(on: boolean): number
  setKeepAlive?(on: boolean, idleSeconds: number): number
}

/** The libuv handle of a listening socket. */
export interface ServerHandle extends Pick<Handle, 'setKeepAlive'> {
  close(): void
  listen?(backlog: number): number
  onconnection?: (this: ServerHandle, status: number, client: Handle | undefined) => void
}

interface Streams {
  streamBaseState: Int32Array
  kReadBytesOrError: number
  ShutdownWrap: new () => { oncomplete: () => void }
}

export interface AcceptHooks {
  /** Called as soon as the kernel has delivered a connection. */
  arrived(): void
  /**
   * Schedules the handling of one new connection. Many can arrive in one event loop turn, and handling them all at once
   * would delay other work.
   */
  pace(accept: () => void): void
  /**
   * Decides whether to accept a new connection, before any other work is done for it. Returning false closes the
   * connection.
   */
  admit(handle: Handle): boolean
  accepted(handle: Handle): void
}

/** Sends a message to a child process. The handle must stay open until `sent` is called, or the child has closed. */
export type SendToChild = (message: object, handle: Handle | undefined, sent: () => void) => void

const streams = findStreams()
const nothing = () => {}

/**
 * Takes over a listening server's accepted connections before Node.js wraps them in sockets. Returns false if this
 * Node.js version lacks the required internals. The server does not count these connections, so closing it does not
 * wait for them.
 */
export function hookAccept(server: Server, hooks: AcceptHooks): boolean {
  const handle = handleOf(server)
  const original = handle?.onconnection
  if (!handle || typeof original !== 'function' || streams === null) return false
  hook(handle, hooks, original)
  return true
}

/** Accepts connections on a duplicate of a listening socket for which {@link hookAccept} has succeeded. */
export function listenOn(
  handle: ServerHandle,
  backlog: number,
  hooks: AcceptHooks,
  failed: (error: Error) => void,
): void {
  const fail = (status: number) => failed(new Error(`accept ${getSystemErrorName(status)}`))
  hook(handle, hooks, fail)
  const status = handle.listen!(backlog)
  if (status !== 0) fail(status)
}

function hook(handle: ServerHandle, hooks: AcceptHooks, original: NonNullable<ServerHandle['onconnection']>): void {
  let waiting = 0
  handle.onconnection = function (status, client) {
    if (status !== 0 || typeof client?.useUserBuffer !== 'function' || !(client.fd >= 0)) {
      return original.call(this, status, client)
    }
    hooks.arrived()
    const accept = () => {
      waiting--
      if (hooks.admit(client)) hooks.accepted(client)
      else client.close()
    }
    // If too many accepted sockets already wait to be handled, handle this one synchronously. That slows down
    // accepting, so further connections queue in the kernel's backlog instead of in this process.
    if (waiting++ < WAITING_MAX) hooks.pace(accept)
    else accept()
  }
}

/** Enables TCP keep-alive on a server's listening socket. It does nothing for a unix socket. */
export function setKeepAlive(server: Server, idleSeconds: number): void {
  handleOf(server)?.setKeepAlive?.(true, idleSeconds)
}

export function handleOf(server: Server): ServerHandle | null | undefined {
  return (server as unknown as { _handle?: ServerHandle | null })._handle
}

/** Wraps a handle in a paused socket. `onread` is the option of the same name in `net.connect`. */
export function socketOf(handle: Handle, onread?: OnReadOpts): Socket {
  const options = { handle, pauseOnCreate: true, ...(onread && { onread }) }
  return new Socket(options as ConstructorParameters<typeof Socket>[0])
}

/** The remote address of the connection; empty for a unix socket and for a connection that is already reset. */
export function peerOf(handle: Handle): { address: string; port: number } {
  // Node.js fills in existing properties faster than it adds new ones (benchmark: `connect`).
  const peer = { address: '', family: '', port: 0 }
  handle.getpeername?.(peer)
  return peer
}

/**
 * Returns the result of the latest socket read: the number of bytes, or a negative libuv error code. End of stream
 * counts as an error. Call it only inside the `onread` callback.
 */
export function lastRead(): number {
  return streams!.streamBaseState[streams!.kReadBytesOrError]!
}

/** Half-closes the connection, so that no more data is sent. If that fails, the error is reported by a later read. */
export function shutDown(handle: Handle): void {
  const request = new streams!.ShutdownWrap()
  request.oncomplete = nothing
  handle.shutdown(request)
}

/**
 * Returns a `send` for a child that does not wait until the child has acknowledged the previous handle. That wait allows
 * one handle per event loop turn, which on a busy node is a few dozen per second. On Linux it is needless, because
 * each read returns at most one handle. Elsewhere, or without these internals, the wait remains.
 */
export function pipelinedSender(child: ChildProcess): SendToChild {
  const send = child.send.bind(child) as unknown as SendToChild
  if (process.platform !== 'linux') return send
  // Node.js waits while it has this queue, and asserts that it has one when an acknowledgement arrives.
  const internals = child as unknown as { _handleQueue?: unknown[] | null }
  child.prependListener('internalMessage', () => {
    internals._handleQueue ??= []
  })
  return (message, handle, sent) => {
    if (internals._handleQueue?.length === 0) internals._handleQueue = null
    send(message, handle, sent)
  }
}

function findStreams(): Streams | null {
  try {
    const found = (process as unknown as { binding(name: string): Partial<Streams> }).binding('stream_wrap')
    const { streamBaseState, kReadBytesOrError, ShutdownWrap } = found
    if (streamBaseState === undefined || kReadBytesOrError === undefined || ShutdownWrap === undefined) return null
    return { streamBaseState, kReadBytesOrError, ShutdownWrap }
  } catch {
    return null
  }
}
