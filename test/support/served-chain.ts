import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { parseCertificates } from '../../src/mqtt/listener/pem.ts'

/** Returns the fingerprints of the certificates in PEM text. */
export function fingerprintsOf(pem: string | Buffer): string[] {
  return parseCertificates(Buffer.from(pem)).map(({ x509 }) => x509.fingerprint256)
}

/** Returns the fingerprints of the certificates that a loopback port sends. Node.js would sort and complete them. */
export async function servedChain(port: number): Promise<string[]> {
  const running = promisify(execFile)('openssl', ['s_client', '-showcerts', '-connect', `127.0.0.1:${port}`])
  running.child.stdin!.end()
  // A server that requires a client certificate fails the handshake after it has sent its own.
  const { stdout } = await running.catch((error: { stdout: string }) => error)
  return fingerprintsOf(stdout)
}
