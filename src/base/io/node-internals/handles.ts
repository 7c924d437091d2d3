/**
 * Takes the libuv handle of an accepted connection before Node wraps it in a `net.Socket`.
 *
 * The handle's write methods differ between versions of Node.js, and are not used. If an internal is
 * missing or forbidden (`--permission`), {@link checkServer} names it, and the listener uses the 'connection' event.
 */
import { type OnReadOpts, type Server, Socket } from 'node:net'
import { getSystemErrorName } from 'node:util'
import type { MissingInternals } from './missing.ts'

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
   * It may return the buffer for the next read.
   */
  onread: (this: Handle) => Buffer | undefined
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

/** An accepted connection. It is a `net.Socket` if an internal is missing. */
export type HandleOrSocket = Handle | Socket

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

const STREAM_PARTS = ['streamBaseState', 'kReadBytesOrError', 'ShutdownWrap']
const HANDLE_PARTS = ['fd', 'useUserBuffer', 'readStart', 'readStop', 'shutdown', 'close']
const TCP_PARTS = ['getpeername', 'setNoDelay', 'setKeepAlive', 'listen']
const EFFECT = 'connections cost more memory and CPU time, and a burst of them may delay other clients'

const streams = findStreams()
const nothing = () => {}

/** Checks the internals of this file on a listening server, whose handle has the same class as those of its clients. */
export function checkServer(server: Server, isTcp: boolean): MissingInternals | null {
  const handle = handleOf(server)
  if (!handle) return { missing: 'net.Server._handle', effect: EFFECT }
  if (typeof handle.onconnection !== 'function') return { missing: 'handle.onconnection', effect: EFFECT }
  return checkHandle(handle, isTcp)
}

/** Checks the internals that are needed to serve a connection on its bare handle. */
export function checkHandle(handle: Handle | ServerHandle, isTcp: boolean): MissingInternals | null {
  const absent = (name: string, owner: object, parts: string[]) =>
    parts.filter((part) => Reflect.get(owner, part) === undefined).map((part) => `${name}.${part}`)
  const missing = [
    ...(streams === null ? ["process.binding('stream_wrap')"] : absent('stream_wrap', streams, STREAM_PARTS)),
    ...absent('handle', handle, isTcp ? [...HANDLE_PARTS, ...TCP_PARTS] : HANDLE_PARTS),
    ...('onread' in handle ? [] : ['handle.onread']),
    ...(wrapsHandles() ? [] : ['net.Socket({ handle, pauseOnCreate })']),
  ]
  return missing.length === 0 ? null : { missing: missing.join(', '), effect: EFFECT }
}

/**
 * Takes over a listening server's accepted connections before Node.js wraps them in sockets. Returns false if it
 * has no such hook. Call {@link checkServer} first. The server does not count these connections, so closing it does not
 * wait for them.
 */
export function hookAccept(server: Server, hooks: AcceptHooks): boolean {
  const handle = handleOf(server)
  const original = handle?.onconnection
  if (!handle || typeof original !== 'function') return false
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
export function socketOf(handle: HandleOrSocket, onread?: OnReadOpts): Socket {
  if (handle instanceof Socket) return handle.pause()
  const options = { handle, pauseOnCreate: true, ...(onread && { onread }) }
  return new Socket(options as unknown as ConstructorParameters<typeof Socket>[0])
}

/** Closes this process's descriptor of a connection that it does not serve. */
export function closeUnserved(connection: HandleOrSocket): void {
  if (connection instanceof Socket) connection.destroy()
  else connection.close()
}

/** Makes all reads of a handle fill `buffer` and call `onRead`. */
export function readInto(handle: Handle, buffer: Buffer, onRead: Handle['onread']): void {
  handle.useUserBuffer(buffer)
  handle.onread = onRead
}

/** Starts or stops reading. Returns 0 or a libuv error. */
export function setReading(handle: Handle, on: boolean): number {
  return on ? handle.readStart() : handle.readStop()
}

/** The remote address of the connection; empty for a unix socket and for a connection that is already reset. */
export function peerOf(handle: Handle): { address: string; port: number } {
  // Node.js fills in existing properties faster than it adds new ones (benchmark: `connect`).
  const peer = { address: '', family: '', port: 0 }
  handle.getpeername?.(peer)
  return peer
}

/** Whether a TCP or TLS socket has lost its peer, even if input is still unread. False if that cannot be told. */
export function isReset(socket: Socket): boolean {
  const handle = (socket as unknown as { _handle?: Handle | null })._handle
  return (handle?.getpeername?.({ address: '', port: 0 }) ?? 0) < 0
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
 * `process.binding` has a pending deprecation, which `--throw-deprecation` would turn into an uncaught exception. This
 * file has a fallback for its removal, so the warning is suppressed for this one call.
 */
function findStreams(): Streams | null {
  const { noDeprecation } = process as { noDeprecation?: boolean }
  // `--no-deprecation` makes the property read-only, and an assignment would throw.
  Reflect.set(process, 'noDeprecation', true)
  try {
    return (process as unknown as { binding(name: string): Streams | undefined }).binding('stream_wrap') ?? null
  } catch {
    return null
  } finally {
    Reflect.set(process, 'noDeprecation', noDeprecation)
  }
}

/** Whether {@link socketOf} works, which shows in the socket pausing the handle that it gets. */
function wrapsHandles(): boolean {
  let isPaused = false
  const readStop = () => {
    isPaused = true
    return 0
  }
  try {
    socketOf({ readStop } as Handle)
    return isPaused
  } catch {
    return false
  }
}
