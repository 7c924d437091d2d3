/** Computes the names, ports, data directories and command lines of the nodes of a local cluster. */
import { join } from 'node:path'
import { shellQuote } from '../../base/text/shell-quote.ts'

export interface ClusterOptions {
  nodes: number
  /** The MQTT port of the first node. Its offset from the default of 1883 is also added to all other default ports. */
  basePort: number
  /** Parent directory of the nodes' data directories. */
  data: string
  /** `key=value` pairs that are passed to every node with `--set`. */
  settings: readonly string[]
}

interface ClientPorts {
  mqtt: number
  ws: number
  api: number
}

export interface NodePlan extends ClientPorts {
  name: string
  data: string
  /** The node's configuration, as `key=value` pairs. */
  settings: readonly string[]
  /** Arguments of the `flockmq` command that starts this node. */
  args: readonly string[]
}

/** The broker's default MQTT port. */
export const MQTT_PORT = 1883
const FIRST = { ws: 8083, api: 8091, gossip: 7946, rpc: 7947 }
/** Maximum cluster size. A ninth node's WebSocket port would collide with the first node's HTTP port. */
export const NODES_MAX = FIRST.api - FIRST.ws
const PORT_MAX = 65_535
export const BASE_PORT_MAX = PORT_MAX - (FIRST.api + NODES_MAX - 1 - MQTT_PORT)

/**
 * Computes the name, ports and settings of each node of a local cluster. The first node founds the cluster, and the
 * others use it as their seed.
 */
export function planNodes({ nodes, basePort, data, settings }: ClusterOptions): NodePlan[] {
  const offset = basePort - MQTT_PORT
  const seed = ['--seed', `127.0.0.1:${FIRST.gossip + offset}`]
  return Array.from({ length: nodes }, (_, i) => {
    const { name, ports, own } = identityOf(i, offset)
    const folder = join(data, name)
    const all = [...own, ...settings]
    const args = ['start', '--data', folder, ...(i === 0 ? [] : seed), ...all.flatMap((setting) => ['--set', setting])]
    return { name, ...ports, data: folder, settings: all, args }
  })
}

/** Returns the settings of `start --instance`: those of the node with that number in `flockmq cluster --data .`. */
export function instanceSettings(instance: number): string[] {
  const { name, own } = identityOf(instance - 1, 0)
  return [...own, `node.data=${name}`]
}

/** Returns the name and ports of node `i`, counted from 0, and the settings that give them to it. */
function identityOf(i: number, offset: number): { name: string; ports: ClientPorts; own: string[] } {
  const name = `n${i + 1}`
  const ports = { mqtt: MQTT_PORT + offset + i, ws: FIRST.ws + offset + i, api: FIRST.api + offset + i }
  const own = [
    `node.name=${name}`,
    `mqtt.listeners.tcp.port=${ports.mqtt}`,
    `mqtt.listeners.ws.port=${ports.ws}`,
    `api.port=${ports.api}`,
    `cluster.port=${FIRST.gossip + offset + 2 * i}`,
    `rpc.port=${FIRST.rpc + offset + 2 * i}`,
  ]
  return { name, ports, own }
}

/** The addresses and example commands that are printed when the cluster is ready. */
export function howToConnect(nodes: readonly NodePlan[], command: string): string[] {
  const first = nodes[0]!
  const last = nodes.at(-1)!
  return [
    ...nodes.map(({ name, mqtt, ws, api }) => {
      return `${name}: MQTT 127.0.0.1:${mqtt}, WebSocket ws://127.0.0.1:${ws}/mqtt, HTTP http://127.0.0.1:${api}`
    }),
    'Try it:',
    `  ${command} sub --data ${shellQuote(last.data)} -t 'hello/#' &`,
    `  ${command} pub --data ${shellQuote(first.data)} -t hello/world -m 'good morning'`,
    `  ${command} members --data ${shellQuote(first.data)}`,
  ]
}
