import type { Transport } from '../contract.ts'
import type { Stream } from './stream.ts'

/** Passes bytes both ways between a client and its stream to the node. Each is read only as fast as the other takes. */
export function bridge(client: Transport, node: Stream): void {
  // Copies: what is read is valid during the call, and what is written may have to wait.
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
    // The node may listen on, for a DISCONNECT.
    client.onData = toNode
  }
}
