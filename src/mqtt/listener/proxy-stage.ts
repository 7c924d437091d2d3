import { unpooledCopy } from '../../base/bytes/unpooled.ts'
import type { ListenerOptions } from './contract.ts'
import { fail, type Handshake, plainAddress, reportStart, takeCertificate } from './handshake.ts'
import { readProxyCertificate } from './proxy-certificate.ts'
import { type ProxyHeader, parseProxyHeader } from './proxy-protocol.ts'
import { TrustedProxies } from './trusted-proxies.ts'

type Next = (handshake: Handshake) => void
type CompleteHeader = Extract<ProxyHeader, { state: 'complete' }>

/** Returns the function that runs a listener's PROXY stage on a new connection. */
export function proxyStage({ name, proxyProtocol, trustedProxies = [], tls }: ListenerOptions, next: Next): Next {
  if (proxyProtocol === 'off') return next
  const { fromProxy = 'off', requireClientCert } = tls
  if (fromProxy === 'off') return (handshake) => readProxyHeader(handshake, () => true, next)
  const proxies = new TrustedProxies(name, trustedProxies)
  const accepts = (handshake: Handshake, { source, tlvs }: CompleteHeader) => {
    const certificate = readProxyCertificate(tlvs, fromProxy === 'fields')
    const isHealthCheck = source === null && certificate === null
    if (!isHealthCheck || !requireClientCert) return takeCertificate(handshake, certificate, requireClientCert)
    fail(handshake, 'handshakeAborted', null)
    return false
  }
  return (handshake) => {
    // The kernel reports no address for a connection that is already reset, which is how HAProxy ends a health check.
    if (handshake.remoteAddress === '') return fail(handshake, 'handshakeAborted', null)
    // This is still the socket's own peer, and not the address in the header.
    if (proxies.has(handshake.remoteAddress)) readProxyHeader(handshake, accepts, next)
    else fail(handshake, 'proxyMalformed', 'the address is not in trustedProxies, which tls.fromProxy requires')
  }
}

/**
 * Reads the PROXY header of a new connection and adopts its source address. Bytes after the header are pushed back for
 * the next stage. A malformed header closes the connection.
 */
function readProxyHeader(
  handshake: Handshake,
  accepts: (handshake: Handshake, header: CompleteHeader) => boolean,
  next: Next,
): void {
  const { socket, transport } = handshake
  let received: Buffer | null = null

  const onData = (chunk: Buffer) => {
    if (handshake.failure !== null) return
    const input = received === null ? chunk : Buffer.concat([received, chunk])
    const header = parseProxyHeader(input)
    if (header.state === 'malformed') return fail(handshake, 'proxyMalformed', header.reason)
    if (header.state === 'incomplete') {
      // Copy the received bytes, because they may be in the read buffer that all connections reuse.
      received = unpooledCopy(input)
      return reportStart(handshake)
    }
    if (header.source !== null) {
      const { family, address, port } = header.source
      handshake.remoteAddress = family === 'unix' ? `unix:${address}` : plainAddress(address)
      handshake.remotePort = port
    }
    handshake.proxyBytes = header.bytes
    if (!accepts(handshake, header)) return
    const rest = unpooledCopy(input.subarray(header.bytes))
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
    // A bare handle delivers its input without an event of the socket.
    const covered = (chunk: Buffer) => handshake.boundary.run(() => onData(chunk))
    transport.onData = covered
    transport.start()
    return
  }
  if (socket.readableLength === 0) reportStart(handshake)
  socket.on('data', onData)
  socket.resume()
}
