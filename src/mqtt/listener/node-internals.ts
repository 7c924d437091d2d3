/**
 * All that is used of Node's internals: the handle that lies below a `net.Socket`, taken from the server before it becomes one.
 *
 * Node 20 to 26 have them alike; how a handle is written to differs between them, and is not used. Where one is missing, or
 * forbidden (`--permission`), the server's 'connection' event serves, with the same results.
 */
import { type OnReadOpts, type Server, Socket } from 'node:net'

/** Connections that are here and not open yet. */
const WAITING_MAX = 256

/** Of an accepted connection. A number that is answered is 0, or an error of libuv. */
export interface Handle {
  /** Below 0 on Windows. */
  readonly fd: number
  /** Called for each read: see {@link lastRead}. */
  onread: (this: Handle) => undefined
  /** Where all reads go, instead of a fresh buffer for each. */
  useUserBuffer(buffer: Buffer): void
  readStart(): number
  readStop(): number
  shutdown(request: object): number
  close(closed?: (this: Handle) => void): void
  // A unix socket has none of these.
  getpeername?(peer: { address?: string; port?: number }): number
  setNoDelay?(on: boolean): number
  setKeepAlive?(on: boolean, idleSeconds: number): number
}

interface ServerHandle {
  onconnection?: (this: ServerHandle, status: number, client: Handle | undefined) => void
}

interface Streams {
  streamBaseState: Int32Array
  kReadBytesOrError: number
  ShutdownWrap: new () => { oncomplete: () => void }
}

export interface AcceptHooks {
  /** Runs it when there is time for another connection: the kernel hands over hundreds at once. */
  pace(accept: () => void): void
  /** Asked first: false closes the connection. */
  admit(handle: Handle): boolean
  accepted(handle: Handle): void
}

const streams = findStreams()
const nothing = () => {}

/**
 * Takes over a listening server's connections; false where this Node lacks what it takes. Taken connections do not
 * count in the server's own books, so that closing it waits for none of them.
 */
export function hookAccept(server: Server, hooks: AcceptHooks): boolean {
  const handle = (server as unknown as { _handle?: ServerHandle | null })._handle
  const original = handle?.onconnection
  if (!handle || typeof original !== 'function' || streams === null) return false
  let waiting = 0
  handle.onconnection = function (status, client) {
    if (status !== 0 || typeof client?.useUserBuffer !== 'function' || !(client.fd >= 0)) {
      return original.call(this, status, client)
    }
    const accept = () => {
      waiting--
      if (hooks.admit(client)) hooks.accepted(client)
      else client.close()
    }
    // Beyond, the others wait in the kernel's backlog while this one is accepted.
    if (waiting++ < WAITING_MAX) hooks.pace(accept)
    else accept()
  }
  return true
}

/** A socket that reads nothing until it is asked to. `onread` as for a socket that connects. */
export function socketOf(handle: Handle, onread?: OnReadOpts): Socket {
  const options = { handle, pauseOnCreate: true, ...(onread && { onread }) }
  return new Socket(options as ConstructorParameters<typeof Socket>[0])
}

/** The remote end; empty for a unix socket and for a connection that is already reset. */
export function peerOf(handle: Handle): { address?: string; port?: number } {
  const peer = {}
  handle.getpeername?.(peer)
  return peer
}

/** Within `onread`: the bytes that came, or an error of libuv, which the end of the stream is too. */
export function lastRead(): number {
  return streams!.streamBaseState[streams!.kReadBytesOrError]!
}

/** Tells the peer that nothing more comes. Where that fails, reading tells why. */
export function shutDown(handle: Handle): void {
  const request = new streams!.ShutdownWrap()
  request.oncomplete = nothing
  handle.shutdown(request)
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
