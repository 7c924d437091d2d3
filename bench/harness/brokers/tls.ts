/** Configures a TLS listener for FlockMQ. */
import { execFileSync } from 'node:child_process'
import { freePort } from '../../../test/support/free-ports.ts'
import { temporaryDirectory } from './index.ts'

/** Creates a P-256 certificate with openssl. Returns the listener's port and its `--set` arguments. */
export async function tlsListener(): Promise<{ port: number; set: string[] }> {
  const port = await freePort()
  const directory = temporaryDirectory('tls')
  const [cert, key] = [`${directory}/cert.pem`, `${directory}/key.pem`]
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost'.split(' ')
  execFileSync('openssl', [...request, '-out', cert, '-keyout', key], { stdio: 'pipe' })
  const settings = ['type=tls', `port=${port}`, `tls.cert=${cert}`, `tls.key=${key}`]
  return { port, set: settings.map((setting) => `mqtt.listeners.secure.${setting}`) }
}
