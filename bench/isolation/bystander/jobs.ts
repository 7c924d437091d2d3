/** The heavy jobs of the `bystander` benchmark. Each prepares the default tenant, and returns the work to be timed. */
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { loadHistory, MINUTE_MS } from '../../../test/support/history.ts'
import { everyMinute } from '../../../test/support/sensor-week.ts'
import { saveRules } from '../../features/rules/api.ts'
import { request } from '../../harness/api.ts'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { type Child, generatorCore, startPinned } from '../../harness/child.ts'
import type { StormOrder } from '../../harness/generator/storm.ts'

export interface Site {
  target: Target
  tlsPort: number
  connections: number
  checkout: string | undefined
  /** End the clients and processes that were started. */
  stops: (() => Promise<unknown>)[]
}

type Job = (site: Site) => Promise<() => Promise<unknown>>

export const JOBS = { split, batch, together } satisfies Record<string, Job>
export type JobName = keyof typeof JOBS

const GATEWAYS = 200
const READINGS = 200
const SESSIONS = 10
const SPLIT = {
  name: 'split',
  filter: 'gateway/+',
  forEach: 'payload.readings',
  publish: { topic: 'sensors/{item.id}', payload: 'item.value' },
  drop: true,
}
const PAYLOAD = JSON.stringify({ readings: Array.from({ length: READINGS }, (_, id) => ({ id, value: id })) })
const HISTORY_TOPICS = 10
const STORMING_CLIENTS = 2_000
/** The other jobs run for this long before and after the TLS clients disconnect. */
const OVERLAP_MS = 5_000
const STORM_PROGRAM = fileURLToPath(new URL('../../harness/generator/storm.ts', import.meta.url))

export async function connect({ target, stops }: Site, options: IClientOptions): Promise<MqttClient> {
  const client = await connectAsync(`mqtt://${target.host}:${target.port}`, { reconnectPeriod: 0, ...options })
  stops.push(() => client.endAsync(true))
  return client
}

/** Every gateway sends one message, which a rule splits into readings for the offline sessions. */
async function split(site: Site) {
  await prepareSplit(site)
  const gateways = await Promise.all(Array.from({ length: GATEWAYS }, (_, i) => connect(site, { clientId: `g${i}` })))
  const publish = (client: MqttClient, i: number) =>
    new Promise<void>((resolve, reject) => {
      client.once('close', () => reject(new Error(`Gateway ${i} was disconnected`)))
      client.publish(`gateway/g${i}`, PAYLOAD, { qos: 1 }, (error) => (error ? reject(error) : resolve()))
    })
  return () => Promise.all(gateways.map(publish))
}

/** Half as many messages as one HTTP request, which must finish within its deadline. */
async function batch(site: Site) {
  await prepareSplit(site)
  const messages = Array.from({ length: GATEWAYS / 2 }, (_, i) => ({
    topic: `gateway/g${i}`,
    payload: PAYLOAD,
    qos: 1,
  }))
  return async () => {
    const response = await request({ url: apiOf(site) }, '/api/v1/tenants/default/publish/batch', { messages })
    const text = await response.text()
    if (!text.startsWith('{"failed":0,')) throw new Error(`The batch failed: ${text.slice(0, 500)}`)
  }
}

async function prepareSplit(site: Site): Promise<void> {
  await saveRules({ url: apiOf(site) }, [SPLIT])
  for (let i = 0; i < SESSIONS; i++) {
    const client = await connect(site, { clientId: `backend${i}`, clean: false })
    await client.subscribeAsync('sensors/#', { qos: 1 })
    await client.endAsync()
  }
}

/** A storm of connections, a replay and a query, during which all TLS clients disconnect. The scrub runs anyway. */
async function together(site: Site) {
  const { target, tlsPort, connections } = site
  const topics = Array.from({ length: HISTORY_TOPICS }, (_, i) => `site/s1/room${i}/state`)
  const endMs = Math.floor(Date.now() / MINUTE_MS) * MINUTE_MS
  const history = { name: 'history', filters: ['site/#'], messages: () => everyMinute(topics, endMs) }
  await loadHistory({ program: flockmqProgram(site.checkout), api: apiOf(site) }, history)
  const secure = { ...target, port: tlsPort, tls: true }
  const crowd = await startClients(site, { target: secure, username: 'crowd/a', clients: connections, stay: true })
  return async () => {
    let isRunning = true
    const repeat = async (work: () => Promise<unknown>) => {
      while (isRunning) await work()
    }
    const disconnect = async () => {
      await startClients(site, { target, username: 'storm/a', clients: STORMING_CLIENTS, stay: false })
      await delay(OVERLAP_MS)
      crowd.process.kill('SIGKILL')
      await delay(2 * OVERLAP_MS)
      isRunning = false
    }
    await Promise.all([disconnect(), repeat(() => query(site)), repeat(() => replay(site))])
  }
}

async function query(site: Site): Promise<void> {
  const path = '/api/v1/tenants/default/streams/history/fields?fields=temp,hum&every=1h&from=-8d'
  const text = await (await request({ url: apiOf(site) }, path)).text()
  if (!text.includes('event: end')) throw new Error(`The query is incomplete: ${text.slice(-500)}`)
}

async function replay({ target: { host, port } }: Site): Promise<void> {
  const reader = new Link({ host, port, version: 4, clientId: 'replay' })
  await reader.open()
  await reader.subscribe(['$stream/history@earliest/#'], 0)
  await delay(OVERLAP_MS)
  await reader.close()
}

async function startClients({ stops }: Site, order: StormOrder): Promise<Child> {
  const child = startPinned(generatorCore, process.execPath, [STORM_PROGRAM], { ipc: true })
  stops.push(() => child.stop())
  child.process.send(order)
  const [result] = await Promise.race([once(child.process, 'message'), once(child.process, 'exit')])
  if (order.stay && result?.accepted !== order.clients) throw new Error(`Cannot connect the clients: ${child.output()}`)
  return child
}

function apiOf({ target }: Site): string {
  return `http://${target.host}:${target.apiPort}`
}
