/** The brokers that the `queues` benchmark can measure. */
import { hostAndPort } from '../../../src/mqtt-client/transport.ts'
import { LOCAL_BROKER, startBroker } from '../../harness/brokers/index.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { NatsCluster } from '../../harness/brokers/nats.ts'
import type { Address } from './load.ts'

export interface BrokerChoice {
  nodes: number
  set: string[]
  nodeOption: string[]
  baseline?: string
  nats?: boolean
  mosquitto?: boolean
  url?: string[]
  pid?: number[]
  directory?: string[]
  /** Leaves out this build. */
  othersOnly?: boolean
}

export interface MeasuredBroker {
  addresses: Address[]
  /** Empty if the processes are unknown. */
  pids: number[]
  /** Empty if the data directories are unknown. */
  directories: string[]
  stop(): Promise<void>
}

type Nodes = readonly { host: string; port: number; pid: number; directory: string | null }[]

/** Returns a function that starts each chosen broker, by its name. */
export function chosenBrokers(choice: BrokerChoice): Map<string, () => Promise<MeasuredBroker>> {
  const { nodes, set, nodeOption, baseline, url, pid = [], directory = [] } = choice
  const flockmq = async (checkout?: string) => {
    const cluster = await LocalCluster.start({ nodes, set, nodeOptions: nodeOption, checkout })
    const targets = cluster.nodes.map(({ target }) => target)
    return measured(targets, () => cluster.stop())
  }
  const brokers = new Map<string, () => Promise<MeasuredBroker>>()
  if (url !== undefined) {
    const broker = { addresses: url.map(addressOf), pids: pid, directories: directory, stop: async () => {} }
    brokers.set('external', async () => broker)
  } else if (!choice.othersOnly) brokers.set('flockmq', flockmq)
  if (baseline !== undefined) brokers.set('baseline', () => flockmq(baseline))
  if (choice.nats) {
    brokers.set('nats', async () => {
      const nats = await NatsCluster.start({ servers: nodes })
      return measured(nats.targets, () => nats.stop())
    })
  }
  if (choice.mosquitto) {
    brokers.set('mosquitto', async () => {
      // Without a window, a resumed session's whole queue would be in flight, and its packet ids would repeat.
      const mosquittoConf = ['max_inflight_messages 1024']
      const { target, stop } = await startBroker({ ...LOCAL_BROKER, name: 'mosquitto', mosquittoConf })
      return measured([target], stop)
    })
  }
  if (brokers.size === 0) throw new Error('No broker to measure: add --baseline, --nats or --mosquitto')
  return brokers
}

function measured(nodes: Nodes, stop: () => Promise<void>): MeasuredBroker {
  return {
    addresses: nodes.map(({ host, port }) => ({ host, port })),
    pids: nodes.map(({ pid }) => pid),
    directories: nodes.map(({ directory }) => directory!),
    stop,
  }
}

function addressOf(text: string): Address {
  const url = URL.parse(text)
  if (url === null || url.hostname === '' || !['mqtt:', 'mqtts:'].includes(url.protocol)) {
    throw new Error('--url must have the form mqtt://[user:password@]host[:port], or the same with mqtts')
  }
  return {
    ...hostAndPort(url),
    tls: url.protocol === 'mqtts:',
    ...(url.username === '' ? {} : { username: decodeURIComponent(url.username) }),
    ...(url.password === '' ? {} : { password: Buffer.from(decodeURIComponent(url.password)) }),
  }
}
