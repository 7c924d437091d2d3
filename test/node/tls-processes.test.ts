/** Runs a real node with real clients, most of which are served by a TLS offload process. */
import { readFileSync } from 'node:fs'
import { connectAsync, type MqttClient } from 'mqtt'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { childrenOf, rssMib } from '../../src/loadgen/proc.ts'
import { Authority } from '../mqtt/listener/harness.ts'
import { startBroker } from '../support/broker.ts'
import { until } from '../support/wait.ts'

const authority = new Authority()
const { cert, key } = authority.issue('server', '/CN=broker')
const ca = readFileSync(authority.ca.cert)
afterAll(() => authority.remove())

async function rush() {
  const listener = ['type=tls', 'port=0', `tls.cert=${cert}`, `tls.key=${key}`]
  const set = [...listener.map((setting) => `mqtt.listeners.secure.${setting}`), 'mqtt.limits.tlsProcessesMax=1']
  const broker = await startBroker({ set, process: true })
  onTestFinished(() => broker.stop())
  const port = /:(\d+)$/.exec(broker.listeners.find(({ name }) => name === 'secure')!.address)![1]
  const join = async (clientId: string) => {
    const will = { topic: 'wills', payload: Buffer.from(clientId), qos: 1 } as const
    const options = { ca, clientId, will, protocolVersion: 5, reconnectPeriod: 0 } as const
    const client = await connectAsync(`mqtts://127.0.0.1:${port}`, options)
    onTestFinished(() => void client.end(true))
    return client.on('error', () => {})
  }
  const calm = await join('calm')
  const clients = await Promise.all(Array.from({ length: 60 }, (_, i) => join(`c${i}`)))
  const metric = async (name: string) => {
    const text = await (await fetch(`${broker.api}/metrics`)).text()
    return Number(new RegExp(`^flockmq_tls_${name} (\\d+)$`, 'm').exec(text)![1])
  }
  const offloaded = await metric('process_connections')
  expect(offloaded).toBeGreaterThan(20)
  return { calm, clients, offloaded, metric, pid: broker.pid, tlsPid: childrenOf(broker.pid)[0]! }
}

function heardBy(client: MqttClient): string[] {
  const heard: string[] = []
  client.on('message', (_topic, payload) => heard.push(String(payload)))
  client.on('disconnect', ({ reasonCode }) => heard.push(`disconnect 0x${reasonCode!.toString(16)}`))
  return heard
}

test('messages are delivered, and a signal to the process group disconnects all clients gracefully', async () => {
  const { calm, clients, pid, tlsPid } = await rush()
  const heard = clients.map(heardBy)
  await Promise.all(clients.map((client) => client.subscribeAsync('news', { qos: 2 })))
  await calm.publishAsync('news', 'from here', { qos: 2 })
  await clients.at(-1)!.publishAsync('news', 'from there', { qos: 2 })
  await until(() => expect(heard.flat()).toHaveLength(120))
  for (const each of [tlsPid, pid]) process.kill(each, 'SIGINT')
  await until(() => expect(heard).toEqual(Array(60).fill(['from here', 'from there', 'disconnect 0x8b'])))
  await until(() => expect(rssMib(tlsPid)).toBe(null))
})

test('killing a TLS process publishes the wills of its clients and leaves other clients connected', async () => {
  const { calm, clients, offloaded, metric, tlsPid } = await rush()
  const wills = heardBy(calm)
  await calm.subscribeAsync('wills', { qos: 1 })
  process.kill(tlsPid, 'SIGKILL')
  const lost = () => clients.filter(({ connected }) => !connected).map(({ options }) => options.clientId)
  await until(() => expect([wills.length, lost().length]).toEqual([offloaded, offloaded]))
  expect(wills.sort()).toEqual(lost().sort())
  await until(async () => expect(await metric('process_failures_total')).toBe(1))
})

test('a node that is killed leaves no process and no connection behind', async () => {
  const { clients, pid, tlsPid } = await rush()
  process.kill(pid, 'SIGKILL')
  await until(() => expect([rssMib(tlsPid), clients.some(({ connected }) => connected)]).toEqual([null, false]))
})
