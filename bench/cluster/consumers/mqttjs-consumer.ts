/** An mqtt.js consumer with a persistent session and otherwise default settings. See `program-consumer.ts`. */
import mqtt from 'mqtt'

const [host, port, clientId, filter, qos, version] = process.argv.slice(2)
const v5 = version === '5' ? ({ protocolVersion: 5, properties: { sessionExpiryInterval: 3600 } } as const) : {}
const client = mqtt.connect(`mqtt://${host}:${port}`, { clientId: clientId!, clean: false, ...v5 })
client.on('error', (error) => process.stderr.write(`${error.message}\n`))
client.on('message', (_topic, payload) => process.stdout.write(`${Date.now() / 1000} ${payload}\n`))
client.subscribe(filter!, { qos: qos === '2' ? 2 : 1 })
