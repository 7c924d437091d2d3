/** Runs the built `flockmq bench fleet` against a scripted broker, whose faults the result must show. */
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { promisify } from 'node:util'
import { generate, type IConnectPacket, type Packet, parser } from 'mqtt-packet'
import { describe, type TestContext, test } from 'vitest'
import { Tally } from '../../../src/loadgen/fleet/device.ts'
import { FleetRecorder } from '../../../src/loadgen/fleet/recorder.ts'
import { checkPorts, shardsFor, shardsForHandshakes } from '../../../src/loadgen/fleet/resources.ts'
import type { FleetResult } from '../../../src/loadgen/fleet/result.ts'
import { runCli } from '../cli/run-cli.ts'

/** Returns true if it has handled a device's packet. Otherwise the broker replies normally. */
type Fault = (packet: Packet, socket: Socket, device: number) => boolean

/** Starts a broker that acknowledges everything and delivers nothing. Returns its URL and the devices' packets. */
async function scriptedBroker({ onTestFinished }: TestContext, fault: Fault = () => false) {
  const packets: Packet[] = []
  const sources = new Set<string | undefined>()
  const server = createServer((socket) => {
    let device = Number.NaN
    const packetsOf = parser().on('packet', (packet) => {
      // The cleanup connects with a device's client id, but without a will.
      if (packet.cmd === 'connect' && packet.will) device = Number(packet.clientId.slice(-7))
      if (!Number.isNaN(device)) {
        packets.push(packet)
        sources.add(socket.remoteAddress)
        if (fault(packet, socket, device)) return
      }
      const { cmd, messageId = 0 } = packet
      if (cmd === 'connect') socket.write(generate({ cmd: 'connack', returnCode: 0, sessionPresent: false }))
      if (cmd === 'subscribe') socket.write(generate({ cmd: 'suback', messageId, granted: [1] }))
      if (cmd === 'publish') socket.write(generate({ cmd: 'puback', messageId }))
    })
    socket.on('data', (data) => packetsOf.parse(data)).on('error', () => {})
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  return { url: `mqtt://127.0.0.1:${(server.address() as AddressInfo).port}`, packets, sources }
}

async function fleet(flags: string, ...urls: string[]): Promise<FleetResult & { code: number | null; stderr: string }> {
  const args = [...`--arrival 0 --json --quiet ${flags}`.split(' '), ...urls.flatMap((url) => ['--url', url])]
  const { code, stdout, stderr } = await runCli(['bench', 'fleet', ...args])
  if (stdout === '') throw new Error(stderr)
  return { ...JSON.parse(stdout), code, stderr }
}

const refuse: Fault = (_, socket) =>
  Boolean(socket.end(generate({ cmd: 'connack', returnCode: 3, sessionPresent: false })))
const isData = (packet: Packet) => packet.cmd === 'publish' && packet.topic.includes('/data/')

// Durations and timeouts outlast a stall of several seconds. The runs are concurrent, so they do not add up.
describe.concurrent('flockmq bench fleet', () => {
  test('a device has a retained will, subscribes, reports its status, sends data, and disconnects', async (context) => {
    const broker = await scriptedBroker(context)
    const result = await fleet('-n 1 --seconds 6 --interval 1 --back-end --source-address 127.0.0.1', broker.url)
    const { topicPrefix, acknowledged } = result
    const status = { topic: `${topicPrefix}status/d0000000`, qos: 1, retain: true }
    context.expect(broker.packets.slice(0, 4)).toMatchObject([
      { cmd: 'connect', clean: false, keepalive: 120, will: { ...status, payload: Buffer.from('offline') } },
      { cmd: 'subscribe', subscriptions: [{ topic: `${topicPrefix}cmd/d0000000/#`, qos: 1 }] },
      { cmd: 'publish', ...status, payload: Buffer.from('online') },
      { cmd: 'publish', topic: `${topicPrefix}data/d0000000`, qos: 1, retain: false, payload: Buffer.alloc(100) },
    ])
    context.expect(broker.packets.at(-1)?.cmd).toBe('disconnect')
    context.expect([...broker.sources]).toEqual(['127.0.0.1'])
    context.expect(acknowledged).toBeGreaterThan(0)
    // This broker delivers nothing, so every acknowledged message is lost.
    context.expect(result).toMatchObject({ code: 1, online: 1, backEnd: { received: 0, lost: acknowledged } })
  })

  test('a refused device tries the next URL', async (context) => {
    const [full, free] = [await scriptedBroker(context, refuse), await scriptedBroker(context)]
    const result = await fleet('-n 4 --seconds 9 --retry-pause 0 --clean --processes 2', full.url, free.url)
    context.expect(result).toMatchObject({ code: 0, online: 4, attempts: 6, refusals: 2, timeouts: 0, processes: 2 })
    context.expect(result.reasons).toEqual({ 'CONNACK 0x3 (server unavailable)': 2 })
    const connects = free.packets.filter((packet): packet is IConnectPacket => packet.cmd === 'connect')
    context.expect(new Set(connects.map(({ clientId }) => clientId)).size).toBe(4)
    context.expect(connects.every(({ clean }) => clean)).toBe(true)
  })

  test('timeouts and disconnects are counted apart, before and after a device is online', async (context) => {
    const faults = new Map<number, (packet: Packet, socket: Socket) => boolean>([
      [0, (packet) => packet.cmd === 'subscribe'],
      [1, isData],
      [2, (packet, socket) => isData(packet) && Boolean(socket.destroy())],
    ])
    const once: Fault = (packet, socket, device) =>
      faults.get(device)?.(packet, socket) === true && faults.delete(device)
    const broker = await scriptedBroker(context, once)
    const result = await fleet('-n 3 --seconds 11 --interval 1 --timeout 6 --retry-pause 0', broker.url)
    context
      .expect(result)
      .toMatchObject({ online: 3, attempts: 6, arrivals: 5, timeouts: 1, ackTimeouts: 1, disconnects: 1 })
    context.expect(result.allOnlineSeconds).toBeGreaterThan(5.9)
  })

  test('the run fails if no device comes online, and the pause limits the retries', async (context) => {
    const result = await fleet('-n 2 --seconds 9 --retry-pause 600', (await scriptedBroker(context, refuse)).url)
    context.expect(result).toMatchObject({ code: 1, attempts: 2, refusals: 2, allOnlineSeconds: null })
    context.expect(result.stderr).toContain('No device came online')
  })

  test.skipIf(process.platform !== 'linux')('more devices than open files take more processes', async (context) => {
    const { url } = await scriptedBroker(context)
    const command = `ulimit -n 200; exec "$0" build/main.js bench fleet --url ${url} -n 250 --arrival 1 --seconds 9 --clean`
    const { stdout, stderr } = await promisify(execFile)('sh', ['-c', command, process.execPath])
    context.expect(stdout).toMatch(/at the end +250 of 250 online/)
    context.expect(stdout).toContain('the busiest of 3 processes')
    context.expect(stderr).toMatch(/ s +250 online +250 attempts/)
  })
})

test('an outage lasts from the first device that goes offline until all are online again', ({ expect }) => {
  const recorder = new FleetRecorder(10)
  for (const [at, online] of [6, -2, 6, -3, -1, 4, -1].entries()) {
    const tally = new Tally()
    tally.counts.online = online
    recorder.add(tally, at)
  }
  expect(recorder.allOnlineSeconds).toBe(2)
  expect(recorder.outages).toEqual([
    { at: 3, seconds: 2, onlineMin: 6 },
    { at: 6, seconds: null, onlineMin: 9 },
  ])
})

test('a fleet that does not fit the open file limit or the ports is rejected with the remedy', ({ expect }) => {
  expect([shardsFor(19_900, 20_000), shardsFor(100_000, 20_000), shardsFor(100_000, 1e6)]).toEqual([1, 6, 5])
  const shardsOf = (url: string) => shardsForHandshakes({ devices: 9_000, brokers: [{ url }] })
  expect(['mqtt://127.0.0.1', 'mqtts://127.0.0.1', 'wss://127.0.0.1'].map(shardsOf)).toEqual([1, 3, 3])
  expect(() => shardsFor(100_000, 1024)).toThrow('at least 1663, but it is 1024: raise it with ulimit -n')
  const check = (hosts: string[], sourceAddresses: string[]) => () =>
    checkPorts({ devices: 50, brokers: hosts.map((host) => ({ url: `mqtt://${host}` })), sourceAddresses }, 28)
  expect(check(['a.example'], [])).toThrow('give 2 addresses of this machine with --source-address')
  expect(check(['a.example', 'b.example'], ['192.0.2.1'])).toThrow('the 28 source ports')
  expect(check(['a.example', 'b.example'], [])).not.toThrow()
  expect(check(['a.example'], ['192.0.2.1', '192.0.2.2'])).not.toThrow()
})
