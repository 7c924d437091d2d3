/**
 * Listeners accept connections of every type in `types.ts` and turn each into a `Transport`.
 *
 *     accept -> limits -> [wait for admission] -> [PROXY header] -> [TLS] -> [HTTP upgrade] -> handler(transport, info)
 *
 * Stages that do not apply cost nothing: a plain TCP client becomes a transport in the accept callback.
 *
 * Invariants:
 * - `onData` gets a view of a buffer that all connections share. Copy any bytes that must outlive the call.
 * - Every accepted socket is counted once: it becomes a transport, or its failure is counted with a reason.
 * - Every refusal and failed handshake is logged as a warning with listener, address and reason. A TCP health check,
 *   which closes after sending nothing or only a PROXY header, is counted as aborted and not logged.
 * - An exception in a handshake, in the handler or in a socket's event closes only that connection, until the handler
 *   lifts the transport's `boundary`. It is logged as a bug, and an unfinished handshake is counted as aborted.
 * - Handshakes are bounded: one timeout from accept to the last stage, 4 KiB of PROXY header, 64 KiB of HTTP header,
 *   and `handshakesMax` concurrent TLS handshakes. A silent client holds a TLS slot for at most one second.
 *   Only a complete ClientHello extends the timeout. Incomplete HTTP headers are charged to `callerMemory`.
 * - A TLS handshake starts when its first bytes arrive. One starts per event loop turn, or up to four if turns are long.
 * - WebSocket messages are streamed, not buffered, so they may have any size.
 * - A transport lives at most two seconds after `end` or the peer's close. `onClose` is called once, as the last
 *   callback.
 * - PROXY protocol is `off` or `required`. Auto-detection would let a client choose its own address. For the same
 *   reason, `X-Forwarded-For` and a proxy's report of a certificate are read only from `trustedProxies`.
 * - A client certificate that does not verify counts as absent. If changed certificate files are unusable, the old ones
 *   stay in use.
 * - A certificate that the listener's CAs or CRL rule out ends the connection, wherever its handshake ran (`client-trust.ts`).
 * - On a node with workers, the limits are applied in the main process, also to connections that the workers accept.
 * - A unix socket file is removed only if no process listens on it.
 */

import type { ConnectionHandler, Listener, ListenerOptions } from './contract.ts'
import { type ListenerContext, OpenListener } from './listener.ts'

export type { ServerHandle } from '../../base/io/node-internals/handles.ts'
export type * from './contract.ts'
export type { AcceptUpdate, CreditedAccept } from './credited-accept.ts'
export { postponementMs } from './handshake.ts'
export { Admission, type ListenerContext } from './listener.ts'
export { ListenerMetrics } from './metrics.ts'
export { ListenerPorts } from './ports.ts'
export type { AcceptedConnection, SharedListener, SocketHandoff } from './socket-handoff.ts'
export { type ListenerType, servesHttp } from './types.ts'

/**
 * Opens all listeners, or none if one fails. `handler` gets each connection after its handshakes, and must set the
 * transport's handlers within the call. Rejects with CONFIG_INVALID and a message that names the option.
 */
export async function openListeners(
  options: readonly ListenerOptions[],
  handler: ConnectionHandler,
  context: ListenerContext,
): Promise<Listener[]> {
  const listeners = options.map((entry) => new OpenListener(entry, handler, context))
  try {
    for (const listener of listeners) await listener.open()
  } catch (error) {
    await Promise.all(listeners.map((listener) => listener.close()))
    throw error
  }
  return listeners
}
