/** Configures a TLS listener for FlockMQ, and schedules its TLS offload processes. */
import { execFileSync, spawnSync } from 'node:child_process'
import { childrenOf } from '../../src/loadgen/proc.ts'
import { freePort } from '../../test/support/free-ports.ts'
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

/**
 * Moves the broker's TLS processes to idle priority. This approximates a larger machine, where they would have their
 * own core. Here the second core is used by the load generator.
 */
export function yieldTlsProcesses(pid: number): void {
  for (const child of childrenOf(pid)) spawnSync('chrt', ['--all-tasks', '--idle', '--pid', '0', String(child)])
}
