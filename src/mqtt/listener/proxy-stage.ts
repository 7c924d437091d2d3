import { fail, type Handshake, plainAddress, reportStart } from './handshake.ts'
import { parseProxyHeader } from './proxy-protocol.ts'

/**
 * Reads the PROXY header of a new connection and adopts its source address. Bytes after the header are pushed back for
 * the next stage. A malformed header closes the connection.
 */
export function readProxyHeader(handshake: Handshake, next: (handshake: Handshake) => void): void {
  const { socket, transport } = handshake
  let received: Buffer | null = null

  const onData = (chunk: Buffer) => {
    const input = received === null ? chunk : Buffer.concat([received, chunk])
    const header = parseProxyHeader(input)
    if (header.state === 'malformed') return fail(handshake, 'proxyMalformed', header.reason)
    if (header.state === 'incomplete') {
      // Copy the received bytes, because they may be in the read buffer that all connections reuse.
      received = received === null ? Buffer.from(chunk) : input
      return reportStart(handshake)
    }
    if (header.source !== null) {
      const { family, address, port } = header.source
      handshake.remoteAddress = family === 'unix' ? `unix:${address}` : plainAddress(address)
      handshake.remotePort = port
    }
    handshake.proxyBytes = header.bytes
    const rest = Buffer.from(input.subarray(header.bytes))
    if (transport === null) {
      socket.off('data', onData)
      socket.pause()
      if (rest.length > 0) socket.unshift(rest)
      next(handshake)
    } else {
      // The bytes that followed the PROXY header belong to the next handshake stage. Start that stage before pushing
      // them back into the socket, because a socket in flowing mode emits them immediately.
      next(handshake)
      if (rest.length > 0) socket.unshift(rest)
    }
  }

  if (transport !== null) {
    transport.onData = onData
    transport.start()
    return
  }
  if (socket.readableLength === 0) reportStart(handshake)
  socket.on('data', onData)
  socket.resume()
}
