/**
 * Chooses the size of the TLS records to a client. Few devices announce that their buffer is small, so small records
 * are the default. They cost throughput, and Node.js cannot raise the limit later, so back ends are recognized first.
 */
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'

/** With the header and the overhead of any cipher, this much data fits a buffer of 2 KiB. */
const SMALL_RECORD_BYTES = 1920
/** The three rsa_pss_pss signature schemes, as OpenSSL lists them. Libraries for devices omit or reorder them. */
const OPENSSL_SCHEMES = Buffer.from('0809080a080b', 'hex')

/** Whether the unread start of a ClientHello looks like that of OpenSSL, which reads records of any size. */
export function resemblesOpenssl(socket: Socket): boolean {
  const hello: Buffer | null = socket.read()
  if (hello === null) return false
  socket.unshift(hello)
  return hello.includes(OPENSSL_SCHEMES)
}

/**
 * Sets the limit. Call it only after the handshake, because mbedTLS 2 cannot read a handshake message that spans
 * several records.
 *
 * @param configured the listener's limit for all clients, if it has one
 */
export function limitRecords(socket: TLSSocket, isOpenssl: boolean, configured: number | null = null): void {
  if (configured !== null) socket.setMaxSendFragment(configured)
  else if (!isOpenssl || socket.getProtocol() !== 'TLSv1.3') socket.setMaxSendFragment(SMALL_RECORD_BYTES)
}
