import type { ConnectionHandler, Listener, ListenerOptions } from './contract.ts'
import { type ListenerContext, OpenListener } from './listener.ts'

export { Admission } from './admission.ts'
export type * from './contract.ts'
export type { ListenerContext } from './listener.ts'
export { ListenerMetrics } from './metrics.ts'
export { Offload } from './tls-offload/offload.ts'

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
