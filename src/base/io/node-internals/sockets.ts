/** The undocumented parts of Node's sockets and TLS servers. Each function is harmless if its part is missing. */
import { Socket } from 'node:net'
import { createServer, type Server, TLSSocket } from 'node:tls'
import type { MissingInternals } from './missing.ts'

export type KeySelection = [status: number, hmac: Buffer, aes: Buffer, name?: Buffer, iv?: Buffer]

/** Node's access to OpenSSL's ticket key callback. */
interface NativeContext {
  enableTicketKeyCallback?(): void
  onticketkeycallback?(name: Buffer, iv: Buffer, encrypts: boolean): KeySelection
}

/** The steps by which a socket half-closes and closes. */
interface CloseSteps {
  shutDown: Socket['_final']
  destroy: Socket['_destroy']
}

/** Checks the internals of this file on objects that never connect or listen. */
export function checkSocketInternals(): MissingInternals[] {
  // The empty list keeps Node.js from parsing its root certificates.
  const options = { ca: [], requestCert: true }
  const server = createServer(options)
  const socket = new Socket()
  const secure = new TLSSocket(socket, options)
  const checks: [isPresent: boolean, missing: string, effect: string][] = [
    [
      contextOf(server)?.enableTicketKeyCallback !== undefined,
      'tls.Server._sharedCreds.context.enableTicketKeyCallback',
      'a TLS session resumes only in the process that began it',
    ],
    [
      Reflect.get(server, 'requestCert') === true,
      'tls.Server.requestCert',
      "adding a listener's first tls.ca needs a restart",
    ],
    [tcpSocketOf<object>(secure) === socket, 'TLSSocket._parent', 'the log of failed TLS handshakes is less accurate'],
    [hasCloseSteps(socket), 'net.Socket._final or _destroy', 'a mass disconnect may delay other clients'],
  ]
  secure.destroy()
  return checks.flatMap(([isPresent, missing, effect]) => (isPresent ? [] : { missing, effect }))
}

/** Lets `select` choose the session ticket keys of the server's current secure context. */
export function selectTicketKeys(server: Server, select: (name: Buffer, encrypts: boolean) => KeySelection): void {
  const context = contextOf(server)
  if (context?.enableTicketKeyCallback === undefined) return
  context.onticketkeycallback = (name, _iv, encrypts) => select(name, encrypts)
  context.enableTicketKeyCallback()
}

/** Changes the option `requestCert`, which `setSecureContext` leaves alone. */
export function setRequestCert(server: Server, requestCert: boolean): void {
  Object.assign(server, { requestCert })
}

/** Returns the TCP socket under a TLS socket, or else the TLS socket, which forgets its remote address when it closes. */
export function tcpSocketOf<Tcp extends object>(socket: Tcp): Tcp {
  return (socket as { _parent?: Tcp | null })._parent ?? socket
}

/** Replaces a socket's close steps. `wrap` gets the original ones, which must be called on the socket. */
export function wrapCloseSteps(socket: Socket, wrap: (original: CloseSteps) => CloseSteps): void {
  if (!hasCloseSteps(socket)) return
  const { shutDown, destroy } = wrap({ shutDown: socket._final, destroy: socket._destroy })
  socket._final = shutDown
  socket._destroy = destroy
}

function hasCloseSteps(socket: Socket): boolean {
  return typeof socket._final === 'function' && typeof socket._destroy === 'function'
}

function contextOf(server: Server): NativeContext | undefined {
  return (server as { _sharedCreds?: { context?: NativeContext } })._sharedCreds?.context
}
