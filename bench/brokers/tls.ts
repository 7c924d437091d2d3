/** A listener with TLS for FlockMQ, and the processes that it starts for it. */
import { execFileSync, spawnSync } from 'node:child_process'
import { childrenOf } from '../proc.ts'
import { freePort } from './child.ts'
import { temporaryFolder } from './index.ts'

/** With a key of P-256, made by openssl. `set`: its settings. */
export async function tlsListener(): Promise<{ port: number; set: string[] }> {
  const port = await freePort()
  const folder = temporaryFolder('tls')
  const [cert, key] = [`${folder}/cert.pem`, `${folder}/key.pem`]
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost'.split(' ')
  execFileSync('openssl', [...request, '-out', cert, '-keyout', key], { stdio: 'pipe' })
  const settings = ['type=tls', `port=${port}`, `tls.cert=${cert}`, `tls.key=${key}`]
  return { port, set: settings.map((setting) => `mqtt.listeners.secure.${setting}`) }
}

/**
 * Its TLS processes get what the broker leaves of its core. That stands in for the core of their own which they find on a larger
 * machine: here the other one is the clients'.
 */
export function yieldTlsProcesses(pid: number): void {
  for (const child of childrenOf(pid)) spawnSync('chrt', ['--all-tasks', '--idle', '--pid', '0', String(child)])
}
