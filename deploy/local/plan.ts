/** Computes the names, ports, data directories and command lines of the nodes of a local cluster. */
import { join } from 'node:path'

export interface ClusterOptions {
  nodes: number
  /** MQTT port of the first node. All other ports are shifted from their defaults by the same amount. */
  basePort: number
  /** Parent directory of the nodes' data directories. */
  data: string
  /** `key=value` pairs that are passed to every node with `--set`. */
  settings: readonly string[]
}

export interface NodePlan {
  name: string
  mqtt: number
  ws: number
  api: number
  data: string
  /** Arguments of the `flockmq` command that starts this node. */
  args: readonly string[]
}

/** The broker's default MQTT port. `FIRST` has the defaults of the other ports. */
export const MQTT_PORT = 1883
const FIRST = { ws: 8083, api: 8091, gossip: 7946, rpc: 7947 }
/** Maximum cluster size. A ninth node's WebSocket port would collide with the first node's HTTP port. */
export const NODES_MAX = FIRST.api - FIRST.ws
const PORT_MAX = 65_535
export const BASE_PORT_MAX = PORT_MAX - (FIRST.api + NODES_MAX - 1 - MQTT_PORT)

/** Plans the nodes. The first one founds the cluster, and the others use it as their seed. */
export function planNodes({ nodes, basePort, data, settings }: ClusterOptions): NodePlan[] {
  const offset = basePort - MQTT_PORT
  const seed = ['--seed', `127.0.0.1:${FIRST.gossip + offset}`]
  return Array.from({ length: nodes }, (_, i) => {
    const name = `n${i + 1}`
    const ports = { mqtt: basePort + i, ws: FIRST.ws + offset + i, api: FIRST.api + offset + i }
    const own = [
      `node.name=${name}`,
      `mqtt.listeners.tcp.port=${ports.mqtt}`,
      `mqtt.listeners.ws.port=${ports.ws}`,
      `api.port=${ports.api}`,
      `cluster.port=${FIRST.gossip + offset + 2 * i}`,
      `rpc.port=${FIRST.rpc + offset + 2 * i}`,
    ]
    const folder = join(data, name)
    const sets = [...own, ...settings].flatMap((setting) => ['--set', setting])
    return { name, ...ports, data: folder, args: ['start', '--data', folder, ...(i === 0 ? [] : seed), ...sets] }
  })
}

/** Every port that the nodes listen on. */
export function portsOf(basePort: number, nodes: number): number[] {
  const offset = basePort - MQTT_PORT
  return Array.from({ length: nodes }, (_, i) => [
    ...[basePort + i, FIRST.ws + offset + i, FIRST.api + offset + i],
    ...[FIRST.gossip + offset + 2 * i, FIRST.rpc + offset + 2 * i],
  ]).flat()
}

/** The addresses and example commands that are printed when the cluster is ready. */
export function howToConnect(nodes: readonly NodePlan[]): string[] {
  const first = nodes[0]!
  const last = nodes.at(-1)!
  return [
    ...nodes.map(({ name, mqtt, ws, api }) => {
      return `${name}: MQTT 127.0.0.1:${mqtt}, WebSocket ws://127.0.0.1:${ws}/mqtt, HTTP http://127.0.0.1:${api}`
    }),
    'Try it:',
    `  mosquitto_sub -p ${last.mqtt} -t 'hello/#' &`,
    `  mosquitto_pub -p ${first.mqtt} -t hello/world -m 'good morning'`,
    `  build/main.js members --data ${first.data}`,
  ]
}
