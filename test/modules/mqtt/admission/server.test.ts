/** Admission control in a whole MQTT server, with fake sockets and a session store that can be held up. */
import { expect, test } from 'vitest'
import { splitUserName } from '../../../../src/auth/index.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { STALE_MS_MAX, WAIT_MS_MAX, WAITING_BYTES_MAX } from '../../../../src/mqtt/admission/admission-control.ts'
import { LIMIT_INITIAL } from '../../../../src/mqtt/admission/limit.ts'
import { REASON } from '../../../../src/mqtt/codec/index.ts'
import { CLOSE_WAIT_MS } from '../../../../src/mqtt/lifecycle/arrival.ts'
import { type Client, Harness, type HarnessOptions } from '../connection/harness.ts'
import { identityOf, willOf } from '../session/values.ts'

const DEVICE = { will: willOf(), cleanStart: false, properties: { sessionExpiryInterval: 60 } }
const waiting = (harness: Harness) => harness.metric('flockmq_mqtt_admission_waiting')
const waits = (harness: Harness, outcome: string) => harness.metric('flockmq_mqtt_admission_waits_total', { outcome })
const isAccepted = (client: Client) => client.arrived().some((it) => it.type === 'connack' && it.reasonCode === 0)
const accept = (tenant: string) => ({ result: 'accepted', identity: identityOf({ tenant: tenant as never }) }) as const

/** Starts a server whose attaches hang, and connects `count` devices. `logins` lists the authenticated client ids. */
async function storm(count: number, options: HarnessOptions = {}, fields = {}) {
  const logins: string[] = []
  const authenticate = ({ clientId, username }: { clientId: string; username: string | null }) => {
    logins.push(clientId)
    return accept(splitUserName(username ?? '').tenant)
  }
  const harness = await new Harness({ auth: { authenticate }, ...options }).start()
  harness.inbox.attaches.shut()
  const devices = Array.from({ length: count }, () => harness.begin({ ...DEVICE, ...fields }))
  await harness.settle(2 * count)
  return { harness, devices, logins }
}

/** Keeps newer connections arriving, so that the first ones never get their turn. */
async function outwait(harness: Harness, ms: number) {
  for (let left = ms; left > 0; left -= 1_000) {
    for (let i = 0; i < LIMIT_INITIAL; i++) harness.begin(DEVICE)
    await harness.run(1_000)
    await harness.settle(100)
  }
}

test('beyond the limit, a connection waits without a login or storage request, and then gets in', async () => {
  const { harness, devices, logins } = await storm(200)
  expect(logins).toHaveLength(LIMIT_INITIAL)
  expect(harness.inbox.attaches.waiting).toBe(LIMIT_INITIAL)
  expect(waiting(harness)).toBe(200 - LIMIT_INITIAL)
  harness.inbox.attaches.open()
  await harness.pass(500)
  expect(devices.filter(isAccepted)).toHaveLength(200)
  expect([waiting(harness), waits(harness, 'admitted')]).toEqual([0, 200 - LIMIT_INITIAL])
})

test('a client that gives up while it waits costs no login, will or event', async () => {
  const { harness, devices, logins } = await storm(40)
  const gone = devices.at(-1)!
  expect(gone.transport.paused).toBe(false)
  gone.transport.close()
  harness.inbox.attaches.open()
  await harness.pass(200)
  expect(logins).not.toContain(gone.id)
  expect(harness.events.filter(({ clientId }) => clientId === gone.id)).toEqual([])
  expect(waits(harness, 'abandoned')).toBe(1)
})

test('a client that gives up after its admission, before its CONNACK, has no will', async () => {
  const { harness, devices } = await storm(LIMIT_INITIAL + 1)
  const gone = devices.at(-1)!
  harness.inbox.attaches.one()
  await harness.pass(100)
  expect(waiting(harness)).toBe(0)
  gone.transport.close()
  harness.inbox.attaches.open()
  await harness.pass(100)
  expect(harness.inbox.discarded).toEqual([gone.id])
})

test('packets that a waiting client has sent after its CONNECT are handled in order', async () => {
  const { harness } = await storm(40)
  const eager = harness.begin()
  await harness.settle()
  eager.publish('a', 'x', { qos: 1 })
  expect(eager.transport.paused).toBe(true)
  harness.inbox.attaches.open()
  await harness.pass(200)
  expect(eager.lines()).toEqual(['connack', 'puback 1'])
})

test('connected clients are served while others wait', async () => {
  const harness = await new Harness().start()
  const subscriber = await harness.subscriber('a', 1)
  harness.inbox.attaches.shut()
  for (let i = 0; i < 200; i++) harness.begin(DEVICE)
  await harness.settle(400)
  subscriber.publish('a', 'x', { qos: 1 })
  await subscriber.expect('puback')
  expect([subscriber.payloads(), waiting(harness) > 100]).toEqual([['x'], true])
})

test.each([
  [5, [{ type: 'connack', reasonCode: REASON.SERVER_BUSY }]],
  [4, []],
] as const)('MQTT version %i is refused as busy after the longest wait, without an event', async (version, packets) => {
  const { harness, devices } = await storm(40, {}, { version, properties: {} })
  const last = devices.at(-1)!
  await outwait(harness, WAIT_MS_MAX - 1_000)
  expect(last.closed).toBe(false)
  await outwait(harness, 2_000)
  expect([last.closed, last.arrived()]).toMatchObject([true, packets])
  expect(harness.eventsOf('client.refused')).toEqual([])
})

test('connections that expire just when the limit has space are admitted or refused, but not both', async () => {
  const { harness, devices } = await storm(LIMIT_INITIAL + 8)
  // The process stalls, so that one tick finds both the arrivals stalled and the waiting connections expired.
  harness.world.spend(WAIT_MS_MAX + 1_000)
  await harness.pass(100)
  await harness.settle(200)
  expect(waiting(harness)).toBe(0)
  harness.inbox.attaches.open()
  await harness.pass(500)
  expect(devices.filter((device) => device.closed || isAccepted(device))).toHaveLength(devices.length)
  const later = Array.from({ length: 200 }, () => harness.begin(DEVICE))
  await harness.pass(1_000)
  expect(later.filter(isAccepted)).toHaveLength(200)
})

test('the wait does not count towards the time that a client has to authenticate', async () => {
  let login = async () => {}
  const authenticate = async () => login().then(() => accept('default'))
  const { harness, devices } = await storm(40, { auth: { authenticate }, options: { connectTimeoutMs: 1_000 } })
  await harness.pass(2_000)
  login = () => new Promise((resolve) => harness.clock.after(600, resolve))
  harness.inbox.attaches.open()
  await harness.pass(1_000)
  expect(devices.filter(isAccepted)).toHaveLength(40)
})

test('waiting connections hold a bounded number of bytes', async () => {
  const payload = Buffer.alloc(60_000)
  const count = Math.ceil(WAITING_BYTES_MAX / payload.length) + 100
  const { harness } = await storm(count, {}, { will: willOf({ payload }) })
  expect(waiting(harness) * payload.length).toBeLessThanOrEqual(WAITING_BYTES_MAX)
  expect(waits(harness, 'refused')).toBe(count - LIMIT_INITIAL - waiting(harness))
})

test("another tenant's client does not wait for a storm", async () => {
  const { harness } = await storm(200, {}, { username: 'a/device' })
  await harness.connect({ username: 'b/anna' })
  expect(waiting(harness)).toBe(200 - LIMIT_INITIAL)
})

test('nor does it if only the login tells the tenants apart', async () => {
  const authenticate = ({ password }: { password: Uint8Array | null }) => accept(String(password))
  const { harness } = await storm(600, { auth: { authenticate } }, { password: Buffer.from('a') })
  const other = harness.begin({ password: Buffer.from('b') })
  await harness.pass(3_100)
  expect([isAccepted(other), waiting(harness) > 100]).toEqual([true, true])
})

test("a back end on its own listener does not wait among its tenant's devices", async () => {
  const { harness } = await storm(200)
  const [device, backEnd] = [harness.begin(), harness.begin({}, { listener: 'services' })]
  await harness.settle(10)
  expect([isAccepted(device), isAccepted(backEnd)]).toEqual([false, true])
})

test("wrong passwords do not keep out their tenant's clients on other addresses", async () => {
  const wrong = { result: 'refused', reasonCode: REASON.BAD_USER_NAME_OR_PASSWORD, reason: 'wrong' } as const
  const authenticate = ({ password }: { password: Uint8Array | null }) =>
    password === null
      ? accept('a')
      : new Promise<typeof wrong>((resolve) => harness.clock.after(100, () => resolve(wrong)))
  const harness: Harness = await new Harness({ auth: { authenticate } }).start()
  const guess = () => harness.begin({ username: 'a/x', password: Buffer.from('?') }, { remoteAddress: '198.51.100.1' })
  await harness.connect({ username: 'a/anna' })
  guess()
  await harness.pass(1_000)
  for (let i = 0; i < 200; i++) guess()
  await harness.settle(400)
  await harness.connect({ username: 'a/bob' })
  expect(waiting(harness)).toBeGreaterThan(100)
})

test('an overload is logged once at each end, and is a health notice in between', async () => {
  const lines: string[] = []
  const note = (_fields: object, message: string) => void lines.push(message.split(':')[0]!)
  const { harness } = await storm(200, { log: { ...silentLogger, warn: note, info: note } as never })
  await harness.pass(1_000)
  expect([lines, harness.server.health()]).toEqual([[], []])
  await harness.pass(1_500)
  expect(harness.server.health()).toEqual([
    { part: 'admission', message: expect.stringContaining(`${200 - LIMIT_INITIAL} new`) },
  ])
  expect(harness.metric('flockmq_mqtt_overloaded')).toBe(1)
  harness.inbox.attaches.open()
  await harness.pass(6_000)
  expect([lines, harness.server.health()]).toEqual([['Overload began', 'Overload ended'], []])
})

test('after an overload, a late CONNECT of a client that has given up does not take over its newer connection', async () => {
  const { harness, devices } = await storm(200)
  await harness.pass(2_500)
  harness.inbox.attaches.open()
  await harness.pass(60_000)
  const device = devices[0]!
  const stale = harness.begin({ ...DEVICE, clientId: device.id })
  await harness.pass(40)
  stale.transport.close()
  await harness.pass(500)
  expect([isAccepted(stale), device.closed]).toEqual([false, false])

  const live = harness.begin({ ...DEVICE, clientId: device.id })
  await harness.pass(2 * CLOSE_WAIT_MS)
  expect([isAccepted(live), device.closed]).toEqual([true, true])

  await harness.pass(STALE_MS_MAX)
  const later = harness.begin(DEVICE)
  await harness.settle(20)
  expect(isAccepted(later)).toBe(true)
})

test('an overload of a few connections, as behind a slow leader, delays no later CONNECT', async () => {
  const { harness } = await storm(LIMIT_INITIAL + 3)
  await harness.pass(2_500)
  expect(harness.metric('flockmq_mqtt_overloaded')).toBe(1)
  harness.inbox.attaches.open()
  await harness.pass(10_000)
  const later = harness.begin(DEVICE)
  await harness.settle(20)
  expect(isAccepted(later)).toBe(true)
})

async function vanish(count: number) {
  const { harness, devices } = await storm(count)
  harness.inbox.attaches.open()
  await harness.pass(2_000)
  harness.inbox.detaches.shut()
  for (const { transport } of devices) transport.close()
  await harness.pass(200)
  return { harness, devices, detached: () => harness.inbox.calls.filter((call) => call.startsWith('detach')) }
}

test('lost connections are closed a limited number at a time, each with its will', async () => {
  const { harness, detached } = await vanish(200)
  expect(harness.inbox.detaches.waiting).toBe(LIMIT_INITIAL)
  expect(harness.metric('flockmq_mqtt_admission_departures_waiting')).toBe(200 - LIMIT_INITIAL)
  harness.inbox.detaches.open()
  await harness.pass(500)
  expect([new Set(detached()).size, harness.inbox.discarded, harness.server.connections]).toEqual([200, [], 0])
})

test('a client that reconnects does not wait for the turn of its lost connection', async () => {
  const { harness, devices } = await vanish(200)
  const { id } = devices.at(-1)!
  const again = harness.begin({ ...DEVICE, clientId: id })
  await harness.settle()
  expect(harness.inbox.detaches.waiting).toBe(LIMIT_INITIAL + 1)
  harness.inbox.detaches.open()
  expect((await again.expect('connack')).reasonCode).toBe(0)
  const ended = harness.eventsOf('client.disconnected').filter(({ clientId }) => clientId === id)
  expect(ended).toMatchObject([{ detail: { reason: 'connection-lost' } }])
})

test.each([
  [false, 200],
  [true, LIMIT_INITIAL],
])('a shutdown paces wills, and leaves the rest to the fence (store hangs: %s)', async (hangs, detached) => {
  const { harness, devices } = await storm(200)
  harness.inbox.attaches.open()
  await harness.pass(2_000)
  harness.inbox.detaches.shut()
  const stopped = harness.server.stop(3_000)
  await harness.pass(200)
  expect(devices.filter(({ closed }) => closed)).toHaveLength(LIMIT_INITIAL)
  if (hangs) await harness.pass(2_000)
  harness.inbox.detaches.open()
  await harness.pass(500)
  await stopped
  for (const device of devices) expect(await device.expectDisconnect()).toBe(REASON.SERVER_SHUTTING_DOWN)
  expect(harness.inbox.calls.filter((call) => call.startsWith('detach'))).toHaveLength(detached)
})

test('the queue of a slow password check stays short for as long as a storm lasts', async () => {
  let [freeAtMs, longestMs] = [0, 0]
  const authenticate = () => {
    const nowMs = harness.clock.monotonic()
    freeAtMs = Math.max(freeAtMs, nowMs) + 50
    if (nowMs > 20_000) longestMs = Math.max(longestMs, freeAtMs - nowMs)
    return new Promise<ReturnType<typeof accept>>((resolve) => {
      harness.clock.after(freeAtMs - nowMs, () => resolve(accept('default')))
    })
  }
  const harness: Harness = await new Harness({ auth: { authenticate } }).start()
  for (let step = 0; step < 1_200; step++) {
    for (let i = 0; i < 3; i++) harness.begin()
    await harness.run(100)
    await harness.settle(20)
  }
  expect(waits(harness, 'admitted')).toBeGreaterThan(0.9 * 20 * 120)
  expect(longestMs).toBeLessThan(1_500)
})
