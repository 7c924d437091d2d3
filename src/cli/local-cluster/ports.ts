/** Checks the ports of a local cluster before any node starts. */
import { createSocket } from 'node:dgram'
import { createServer, isIPv6 } from 'node:net'
import { CommandError, EXIT } from '../../command/exit.ts'
import type { Config } from '../../config/index.ts'

interface Port {
  /** Names the node and listener of the local cluster that will bind this port, such as `n2 gossip`. */
  user: string
  host: string
  port: number
  protocol: 'TCP' | 'UDP'
}

/**
 * Throws if two listeners are configured with the same port, or if other programs already use any of the ports. The
 * error names the ports.
 */
export async function checkPorts(nodes: readonly { name: string; config: Config }[]): Promise<void> {
  const ports = nodes.flatMap(({ name, config }) => portsOf(name, config)).filter(({ port }) => port !== 0)
  for (const each of ports) {
    const { host, port, protocol } = each
    const first = ports.find((other) => other.host === host && other.port === port && other.protocol === protocol)!
    if (first === each) continue
    const advice = '--set applies to all nodes, so move the ports with --base-port instead'
    throw new CommandError(EXIT.usage, `Port ${port} is assigned to both ${first.user} and ${each.user}: ${advice}`)
  }
  const busy: string[] = []
  for (const each of ports) {
    if (await isInUse(each)) busy.push(`${each.protocol} port ${each.port} (${each.user}) is already in use`)
  }
  if (busy.length === 0) return
  const advice = 'Stop the program that listens there, or move all ports of the cluster with --base-port'
  throw new CommandError(EXIT.failed, [...busy, advice].join('\n'))
}

function portsOf(node: string, { mqtt, api, cluster, rpc }: Config): Port[] {
  const port = (listener: string, host: string, port: number, protocol: Port['protocol'] = 'TCP'): Port => {
    return { user: `${node} ${listener}`, host, port, protocol }
  }
  const listeners = Object.entries(mqtt.listeners).filter(([, { enabled, type }]) => enabled && type !== 'unix')
  return [
    ...listeners.map(([name, listener]) => port(`MQTT listener "${name}"`, listener.host, listener.port ?? 0)),
    port('HTTP API', api.host, api.port),
    port('gossip', cluster.host, cluster.port),
    port('gossip', cluster.host, cluster.port, 'UDP'),
    port('RPC', rpc.host ?? cluster.host, rpc.port),
  ]
}

/**
 * Tests whether a port is in use by binding it briefly. Errors other than EADDRINUSE are ignored here, because the node
 * reports them when it starts.
 */
function isInUse({ host, port, protocol }: Port): Promise<boolean> {
  const socket =
    protocol === 'TCP'
      ? createServer((connection) => connection.destroy()).listen(port, host)
      : createSocket(isIPv6(host) ? 'udp6' : 'udp4').bind(port, host)
  return new Promise((resolve) => {
    socket.once('listening', () => socket.close(() => resolve(false)))
    socket.once('error', (error: NodeJS.ErrnoException) => socket.close(() => resolve(error.code === 'EADDRINUSE')))
  })
}
