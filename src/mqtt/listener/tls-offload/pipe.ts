import type { Transport } from '../contract.ts'
import { LINGER_MS_MAX } from '../socket-transport.ts'
import type { Stream } from './stream.ts'

/**
 * Used when a separate process terminates TLS for the broker. Relays bytes in both directions between the client's
 * connection and the stream to the broker's process, with backpressure.
 */
export function bridge(client: Transport, node: Stream): void {
  // Copy the bytes received from the client. Their buffer is valid only during this callback, but the write may be
  // queued until later.
  const toNode = (bytes: Buffer) => {
    if (!node.write(Buffer.from(bytes))) client.pause()
  }
  client.onData = toNode
  client.onDrain = () => node.resume()
  client.onClose = (error) => node.finish(error)
  node.onData = (bytes) => {
    if (!client.write(Buffer.from(bytes))) node.pause()
  }
  node.onDrain = () => client.resume()
  node.onClose = () => client.destroy()
  node.onEnd = () => {
    // The node resets the stream when its own timeout for closing has passed.
    client.end(undefined, LINGER_MS_MAX)
    // While the connection is closing, keep passing the client's input on to the broker, because it may still contain a
    // DISCONNECT.
    client.onData = toNode
  }
}
