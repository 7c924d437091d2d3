// One visit of all devices to all nodes. It is a separate process, because it needs the hosts' names and their clock to
// verify certificates. It reads its task from standard input, and prints a `Visit` of checker.ts.
import { json } from 'node:stream/consumers'
import mqtt from 'mqtt'

/** Only ends a hang. The sweep repeats an unfinished visit. */
const VISIT_MS_MAX = 45_000
const SESSION_SECONDS = 604_800

const { number, hosts, ca, backEnd, devices, prefixes, backlog } = await json(process.stdin)
const reading = () => ({ messages: [], isComplete: false })
const visit = { logins: [], acknowledged: [], queue: reading(), stream: reading(), backlog: [], errors: [] }
const marker = `${prefixes[0]}/${number}/marker`
const hostAt = (offset) => hosts[(number + offset) % hosts.length]

/** Resolves with the client, or with null if it is refused. */
function connect(host, { user, id = user, clean = false, password, cert, key, isValid }, onMessage = () => {}) {
  const login = { user: id, host, isValid, code: null, sessionPresent: false }
  visit.logins.push(login)
  const client = mqtt.connect(`mqtts://${host}:${cert ? 8884 : 8883}`, {
    ...(cert ? { cert, key } : { username: user, password }),
    ca,
    rejectUnauthorized: true,
    clientId: id,
    protocolVersion: 5,
    clean,
    properties: { sessionExpiryInterval: clean ? 0 : SESSION_SECONDS },
    reconnectPeriod: 0,
  })
  client.on('message', onMessage)
  client.on('packetreceive', ({ cmd, reasonCode, sessionPresent }) => {
    if (cmd === 'connack') Object.assign(login, { code: reasonCode, sessionPresent })
  })
  client.on('error', ({ message }) => login.code || visit.errors.push(`${user} on ${host}: ${message}`))
  client.on('close', () => login.code === 0 && !client.disconnecting && finish(`${host} disconnected ${user}`))
  return new Promise((resolve) => client.on('connect', () => resolve(client)).on('close', () => resolve(null)))
}

/** Subscribes, and collects messages until the marker, which `meanwhile` may publish. */
async function read(host, login, filter, into, meanwhile) {
  let onMarker
  const complete = new Promise((resolve) => (onMarker = resolve))
  const client = await connect(host, login, (topic) => {
    into.messages.push(topic)
    if (topic === marker) onMarker()
  })
  if (client === null) throw new Error(`Cannot read ${filter}`)
  await client.subscribeAsync(filter, { qos: 1 })
  await meanwhile?.(client)
  await complete
  into.isComplete = true
  await client.endAsync()
}

function publish(client, topics, acknowledged) {
  return Promise.all(
    topics.map((topic) => client.publishAsync(topic, '1', { qos: 1 }).then(() => acknowledged.push(topic))),
  )
}

async function publishEverywhere(device) {
  for (const host of hosts) {
    const client = await connect(host, device)
    if (client === null) continue
    await publish(
      client,
      prefixes.map((prefix) => `${prefix}/${number}/${device.user}/${host}`),
      visit.acknowledged,
    )
    await client.endAsync()
  }
}

async function run() {
  await read(hostAt(0), backEnd, 'site/#', visit.queue, async (client) => {
    for (const device of devices) await publishEverywhere(device)
    await publish(client, [marker], visit.acknowledged)
  })
  await read(hostAt(1), { ...backEnd, id: `reader-${number}`, clean: true }, '$stream/history@earliest', visit.stream)
  const device = await connect(
    hostAt(2),
    devices.find(({ isValid }) => isValid),
  )
  if (device === null) return
  await publish(
    device,
    Array.from({ length: backlog }, (_, i) => `${prefixes[0]}/${number}/backlog/${i}`),
    visit.backlog,
  )
  await device.endAsync()
}

function finish(...errors) {
  visit.errors.push(...errors)
  process.stdout.write(`${JSON.stringify(visit)}\n`, () => process.exit())
}

setTimeout(finish, VISIT_MS_MAX, 'The visit did not finish')
await run().then(
  () => finish(),
  (error) => finish(error.message),
)
