/** Runs real load balancers in front of nodes that `flockmq init --tls` has configured. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import type { NodeProcess } from '../support/node-process.ts'
import { textOf } from './examples.ts'

/** Debian installs both programs in /usr/sbin, which is only on root's PATH. */
const env = { ...process.env, PATH: `${process.env.PATH}:/usr/sbin` }

export type Balancer = 'haproxy' | 'nginx'

/** Whether a test is skipped because the program is missing. It never is in CI. */
export function lacks(balancer: Balancer): boolean {
  if (process.env.CI || spawnSync(balancer, ['-v'], { env }).status === 0) return false
  console.warn(`A test is skipped. It needs ${balancer} (see docs/contributing/README.md)`)
  return true
}

/** Runs a balancer until the test ends. */
export async function runBalancer(balancer: Balancer, directory: string, config: string): Promise<void> {
  const file = join(directory, `${balancer}.cfg`)
  const head = `load_module /usr/lib/nginx/modules/ngx_stream_module.so;
    daemon off; master_process off; pid ${file}.pid; events {}\n`
  writeFileSync(file, balancer === 'nginx' ? head + config : config)
  const args = balancer === 'nginx' ? ['-e', `${file}.log`, '-c', file] : ['-db', '-f', file]
  const child = spawn(balancer, args, { stdio: ['ignore', 'ignore', 'inherit'], env, cwd: directory })
  onTestFinished(() => void child.kill('SIGKILL'))
  await once(child, 'spawn')
}

/** The Compose example, with other addresses and a lower connection limit. */
export function composeHaproxy(nodes: readonly NodeProcess[], port: number, apiPort: number): string {
  let config = textOf('compose/haproxy.cfg')
    .replace('maxconn 100000', 'maxconn 200')
    .replace('bind :8883', `bind 127.0.0.1:${port}`)
    .replace('bind :8091', `bind 127.0.0.1:${apiPort}`)
    .replace(' port 8091 ', ' ')
  for (const [i, node] of nodes.entries()) {
    config = config
      .replace(`node-${i + 1}:8883 check`, `127.0.0.1:${node.mqttPort} check port ${node.port('api')}`)
      .replace(`node-${i + 1}:8091`, `127.0.0.1:${node.port('api')}`)
  }
  return config
}

/** Ends TLS, to send each client id back to its previous node. HAProxy does that even while the node is drained. */
export function stickyHaproxy(config: string, pem: string): string {
  const stickiness = `stick-table type string len 64 size 1k
    tcp-request inspect-delay 5s
    tcp-request content reject unless { req.payload(0,0),mqtt_is_valid }
    stick on req.payload(0,0),mqtt_field_value(connect,client_identifier)`
  return config
    .replace(/bind \S+/, `$& ssl crt ${pem}`)
    .replace('balance leastconn', `$&\n${stickiness}`)
    .replace('send-proxy-v2', '$& ssl')
}

/** nginx has no health checks, and prefers the node with the fewest connections: the one that is being drained. */
export function leastConnNginx(nodes: readonly NodeProcess[], port: number): string {
  const servers = nodes.map((node) => `server 127.0.0.1:${node.mqttPort};`).join(' ')
  return `stream {
    upstream nodes { least_conn; ${servers} }
    server { listen 127.0.0.1:${port}; proxy_pass nodes; proxy_protocol on; }
  }`
}
