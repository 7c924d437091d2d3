import { connect } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { connectAsync, MqttClient } from 'mqtt'
import { deviceName } from '../../../src/loadgen/fleet/spec.ts'
import type { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import type { Accounts } from '../../harness/brokers/security.ts'
import { until } from '../../harness/until.ts'

const SAMPLED_SESSIONS = 20
const SCRAPE_MS = 500

/** Waits until every running node is ready and has loaded at least `routes` routes. */
export async function untilRoutes(cluster: LocalCluster, routes: number, secondsMax: number): Promise<void> {
  await cluster.untilReady(cluster.running)
  for (const node of cluster.running) {
    const hasRoutes = async () => (await cluster.metric('flockmq_dist_routes', '', [node])) >= routes
    await until(
      `${node.name} has all routes`,
      async () => (await hasRoutes()) || delay(SCRAPE_MS, false),
      secondsMax * 1000,
    )
  }
}

/** Throws unless a sample of the offline sessions, from `first` on, receive a message that is published before they resume. */
export async function checkSessions(
  cluster: LocalCluster,
  first: number,
  sessions: number,
  accounts: Accounts | undefined,
): Promise<void> {
  const nodes = cluster.running
  for (let i = 0; i < SAMPLED_SESSIONS; i++) {
    const index = sessions - 1 - Math.floor((i * (sessions - first)) / SAMPLED_SESSIONS)
    const name = deviceName(index)
    const [from, to] = [nodes[i % nodes.length]!.target, nodes[(i + 1) % nodes.length]!.target]
    const publisher = await connectAsync(
      `mqtt://${from.host}:${from.port}`,
      { ...accounts?.backEnd, reconnectPeriod: 0 },
      false,
    )
    await publisher.publishAsync(`cmd/${name}/check`, name, { qos: 1 })
    await publisher.endAsync()
    const device = new MqttClient(() => connect(to.port, to.host), {
      ...accounts?.devices[index],
      clientId: name,
      clean: false,
    })
    let hasMessage = false
    device.on('error', () => {})
    device.on('message', (_topic, payload) => {
      hasMessage ||= String(payload) === name
    })
    await until(`session ${name} receives its message`, async () => hasMessage).finally(() => device.endAsync())
  }
}
