import type { Transport } from '../contract.ts'
import type { Stream } from './stream.ts'

/**
 * For TLS offloading: relays bytes in both directions between a client's connection and the stream that carries its
 * traffic to the broker node. Applies backpressure.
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
    client.end()
    // Keep relaying the client's input to the node while the connection closes, because it may still contain a
    // DISCONNECT.
    client.onData = toNode
  }
}
