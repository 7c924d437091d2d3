import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import type { LocalCluster, LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { until } from '../../harness/until.ts'

/** Sorts after all devices, so that a scan of the stored sessions reaches it last. */
const CLIENT_ID = 'will-probe'
const TOPIC = 'will-probe'

/**
 * Kills a node, and returns the seconds until the will of a client of that node, which does not return, reaches a
 * subscriber on another node.
 */
export async function killAndTimeWill(
  cluster: LocalCluster,
  node: LocalClusterNode,
  secondsMax: number,
  login: Pick<IClientOptions, 'username' | 'password'> = {},
): Promise<number> {
  const clients: MqttClient[] = []
  const open = async ({ target }: LocalClusterNode, options: IClientOptions) => {
    const client = await connectAsync(`mqtt://${target.host}:${target.port}`, { ...login, ...options }, false)
    clients.push(client.on('error', () => {}))
    return client
  }
  try {
    const survivor = cluster.running.find((each) => each !== node)!
    const subscriber = await open(survivor, { clientId: `${CLIENT_ID}-subscriber`, clean: false })
    let arrivedMs: number | null = null
    subscriber.on('message', () => {
      arrivedMs ??= performance.now()
    })
    await subscriber.subscribeAsync(TOPIC, { qos: 1 })
    const will = { topic: TOPIC, payload: Buffer.from('offline'), qos: 1 } as const
    await open(node, { clientId: CLIENT_ID, clean: false, reconnectPeriod: 0, will })
    const killedMs = performance.now()
    await cluster.kill(node)
    await until('the will arrives', async () => arrivedMs !== null, secondsMax * 1000)
    return (arrivedMs! - killedMs) / 1000
  } finally {
    for (const client of clients) client.end(true)
  }
}
