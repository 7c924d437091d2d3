// Publishes numbered messages to a persistent session, through the service of kubelet.js. After SIGTERM, it exits once
// every acknowledged message has arrived.
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import mqtt from 'mqtt'

const PAUSE_MS = 100
const session = { clean: false, protocolVersion: 5, properties: { sessionExpiryInterval: 3_600 } }
// With `resubscribe`, mqtt.js would answer a repeated SUBSCRIBE itself and send nothing.
const options = { ...session, resubscribe: false, username: 'alice', password: 'secret', reconnectOnConnackError: true }
const connect = (clientId) => mqtt.connect('mqtt://127.0.0.1:1883', { ...options, clientId }).on('error', () => {})

const acknowledged = []
const received = new Set()
const subscriber = connect('subscriber').on('message', (_topic, payload) => received.add(Number(payload)))
while (!(await subscriber.subscribeAsync('load', { qos: 1 }).catch(() => null))) await delay(PAUSE_MS)
const publisher = connect('publisher')
let count = 0
const timer = setInterval(() => {
  const number = count++
  publisher.publish('load', String(number), { qos: 1 }, (error) => error || acknowledged.push(number))
}, PAUSE_MS)
console.log('started')

await once(process, 'SIGTERM')
clearInterval(timer)
while (acknowledged.some((number) => !received.has(number))) await delay(PAUSE_MS)
console.log(`${acknowledged.length} of ${count} acknowledged, and all received`)
process.exit(0)
