import { duplexPair } from 'node:stream'
import { connect, createServer } from 'node:tls'
import { BrokerError } from '../base/errors.ts'
import type { CredentialsVerifier } from '../mqtt/listener/certificate-reloader.ts'
import type { Credentials } from '../mqtt/listener/certificates.ts'

/** The causes of a failed handshake that fail it with every peer, whichever CAs that peer trusts. */
const CAUSES: Record<string, string> = {
  INVALID_PURPOSE: 'its extended key usage must allow both serverAuth and clientAuth',
  CERT_HAS_EXPIRED: 'it or its CA has expired',
  CERT_NOT_YET_VALID: 'it or its CA is not valid yet',
}

/**
 * Verifies the certificates of `rpc.tls` with a handshake between two ends that both use them. A node is the TLS client
 * and the TLS server of its peers, and open links hide a bad certificate until they reconnect.
 */
export const verifyRpcCredentials: CredentialsVerifier = async (credentials, current) => {
  const code = await handshakeError(credentials)
  if (code === null) return null
  const cause = CAUSES[code]
  if (cause !== undefined) return unusable(cause)
  // Nodes may trust only each other's certificates. A node that trusted its own must keep doing so.
  if (current === null || (await handshakeError(current)) === code) return null
  return unusable(`rpc.tls.ca does not accept it (${code}); add a new CA on all nodes first`)
}

function unusable(cause: string): BrokerError {
  return new BrokerError('CONFIG_INVALID', `rpc.tls.cert: other nodes reject this certificate: ${cause}`)
}

/** Runs a mutual TLS handshake in memory. Resolves with OpenSSL's error code, or null if both ends accept. */
async function handshakeError({ cert, key, ca }: Credentials): Promise<string | null> {
  const options = { cert, key, ca: ca ?? [], rejectUnauthorized: false }
  const [clientEnd, serverEnd] = duplexPair()
  const server = createServer({ ...options, requestCert: true })
  const client = connect({ ...options, socket: clientEnd, checkServerIdentity: () => undefined })
  try {
    return await new Promise((resolve) => {
      const fail = ({ code, message }: NodeJS.ErrnoException) => resolve(code ?? message)
      client.on('error', fail)
      server.on('tlsClientError', fail)
      server.on('secureConnection', (socket) => {
        socket.on('error', fail)
        const error = client.authorizationError ?? socket.authorizationError
        resolve(error ? String(error) : null)
      })
      server.emit('connection', serverEnd)
    })
  } finally {
    client.destroy()
    serverEnd.destroy()
  }
}
