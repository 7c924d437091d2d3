import type { Socket } from 'node:net'

/**
 * Returns a write callback that makes a TLS socket emit `drain` whenever it has sent everything, or undefined for any other
 * socket. TLS completes no write synchronously, and Node.js emits that event only after 64 KiB have waited.
 */
export function tlsDrainOf(socket: Socket): (() => void) | undefined {
  if (!('encrypted' in socket)) return undefined
  return () => {
    if (socket.writableLength === 0 && !socket.destroyed) socket.emit('drain')
  }
}
