/** Restores into real processes while real clients keep trying to connect and publish. */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { connect, connectAsync, type IClientOptions } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { using } from '../../../support/fleet.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import { repeatWhile } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { runCli, spawnCli } from '../../cli/run-cli.ts'

const DEVICES = Array.from({ length: 10 }, (_, index) => index)
const QUEUED = Array.from({ length: 20 }, (_, index) => `m${index}`)
const AWAIT = ['--set', 'node.awaitRestore=true']
const DISK = ['--set', 'store.engine=rocksdb']
/** A temporary refusal, in MQTT 3.1.1 and 5. */
const UNAVAILABLE = { 4: 'closed', 5: 0x88 }

const directory = mkdtempSync(join(tmpdir(), 'flockmq-restore-'))
const [clusterFile, tenantFile] = [join(directory, 'cluster.backup'), join(directory, 'acme.backup')]

const urlOf = (node: NodeProcess) => `mqtt://127.0.0.1:${node.listener('tcp').split(':').at(-1)}`
const versionOf = (index: number) => (index % 2 === 0 ? 4 : 5)

function deviceOptions(index: number): IClientOptions {
  const protocolVersion = versionOf(index)
  const session = protocolVersion === 5 && { properties: { sessionExpiryInterval: 3_600 } }
  return { clientId: `d${index}`, username: 'acme/device', clean: false, protocolVersion, ...session }
}

/** Starts a device that retries until it is admitted. */
function startDevice(node: NodeProcess, index: number) {
  const client = connect(urlOf(node), { ...deviceOptions(index), reconnectPeriod: 100, reconnectOnConnackError: true })
  const seen = { refusals: new Set<number | 'closed'>(), present: [] as boolean[], got: [] as string[] }
  client.on('packetreceive', (packet) => {
    if (packet.cmd !== 'connack') return
    const code = packet.reasonCode ?? packet.returnCode!
    if (code === 0) seen.present.push(packet.sessionPresent)
    else seen.refusals.add(code)
  })
  client.on('close', () => seen.present.length === 0 && seen.refusals.add('closed'))
  client.on('message', (_topic, payload) => seen.got.push(String(payload))).on('error', () => {})
  onTestFinished(() => client.endAsync(true))
  return seen
}

/** Returns the reason code of the CONNACK. */
async function connack(node: NodeProcess, username: string): Promise<number> {
  const options = { username, protocolVersion: 5, reconnectPeriod: 0 } as const
  return await connectAsync(urlOf(node), options).then(
    (client) => client.endAsync().then(() => 0),
    (error) => error.code,
  )
}

async function publish(node: NodeProcess, topic: string, payload: string, tenant = 'acme'): Promise<number> {
  const response = await fetch(`${node.api}/api/v1/tenants/${tenant}/publish`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ topic, payload, qos: 1 }),
  })
  await response.text()
  return response.status
}

async function succeed(node: NodeProcess, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await node.run(...args)
  expect(code, stdout + stderr).toBe(0)
  return stdout
}

/** Passes requests on to a node, except those for which `intercept` returns a status, or `hang`. */
async function startProxy(node: NodeProcess, intercept: (method: string, url: string) => number | 'hang' | null) {
  const server = createServer((incoming, response) => {
    const { method = '', url = '', headers } = incoming
    const verdict = intercept(method, url)
    if (verdict === 'hang') return
    if (verdict !== null) return void response.writeHead(verdict).end(JSON.stringify({ status: verdict, detail: 'no' }))
    const { host: _, ...passed } = headers
    const outgoing = request(node.api + url, { method, headers: passed }, (reply) =>
      reply.pipe(response.writeHead(reply.statusCode!, reply.headers)),
    )
    incoming.pipe(outgoing.on('error', () => response.destroy()))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Starts a restore, and returns once it is stuck at the first batch of its check, or at the second that writes. */
async function stuckRestore(node: NodeProcess, file: string, at: 'checking' | 'writing') {
  let [phases, writes, isStuck] = [0, 0, false]
  const api = await startProxy(node, (method, url) => {
    if (method === 'PUT') phases++
    if (method !== 'POST' || phases < (at === 'checking' ? 1 : 2)) return null
    if (at === 'writing' && (url.includes('dryRun') || ++writes === 1)) return null
    isStuck = true
    return 'hang'
  })
  const command = await spawnCli(['restore', file, '--api', api])
  onTestFinished(() => command.kill('SIGKILL'))
  await until(() => expect(isStuck, command.stderr).toBe(true))
  return command
}

beforeAll(() =>
  using(async (fleet) => {
    const [node] = (await fleet.star(1)) as [NodeProcess]
    await succeed(node, 'streams', 'create', 'log', '--filter', 'log/#', '--tenant', 'acme')
    for (const index of DEVICES) {
      const client = await connectAsync(urlOf(node), deviceOptions(index))
      await client.subscribeAsync('cmd', { qos: 1 })
      await client.endAsync()
    }
    for (const payload of QUEUED) expect(await publish(node, 'cmd', payload)).toBe(200)
    expect(await publish(node, 'log/a', 'old')).toBe(200)
    await succeed(node, 'backup', clusterFile)
    await succeed(node, 'backup', tenantFile, '--tenant', 'acme')
  }),
)
afterAll(() => rmSync(directory, { recursive: true }))

test('devices that retry from the start of an empty cluster get all their messages', () =>
  using(async (fleet) => {
    const first = fleet.add([...AWAIT, ...DISK, '--set', 'node.workers=2'])
    await first.start()
    const second = fleet.add([...AWAIT, ...DISK, '--seed', first.address])
    await second.start()
    const devices = DEVICES.map((index) => startDevice(index < 5 ? first : second, index))
    await until(() => expect(devices.every(({ refusals }) => refusals.size > 0)).toBe(true))
    await until(async () => expect(await succeed(first, 'status')).toMatch(/Waiting for a restore/))
    expect(await first.metric('flockmq_barriers', 'restore')).toBe(1)
    expect(await publish(second, 'cmd', 'early')).toBe(503)

    const acknowledged: string[] = []
    let isRestored = false
    const publishing = (async () => {
      for (let count = 0; !isRestored; count++) {
        if ((await publish(second, 'log/a', `p${count}`)) === 200) acknowledged.push(`p${count}`)
        await delay(10)
      }
    })()
    await succeed(first, 'restore', clusterFile).finally(() => (isRestored = true))
    await publishing
    expect(await repeatWhile([503], () => publish(second, 'cmd', 'new'))).toBe(200)
    for (const [index, device] of devices.entries()) {
      await until(() => expect([...new Set(device.got)]).toEqual([...QUEUED, 'new']))
      expect(device.present).not.toContain(false)
      expect(device.refusals).toContain(UNAVAILABLE[versionOf(index)])
    }
    const reader = await connectAsync(urlOf(second), { username: 'acme/reader', protocolVersion: 5 })
    const recorded: string[] = []
    await reader.on('message', (_, payload) => recorded.push(String(payload))).subscribeAsync('$stream/log@earliest/#')
    await until(() => expect(recorded).toEqual(expect.arrayContaining(['old', ...acknowledged])))
    await reader.endAsync()

    // The key stays set, on a restarted node and on a new one.
    await second.kill('SIGTERM')
    await Promise.all([second.start(), fleet.add([...AWAIT, '--seed', first.address]).start()])
    for (const node of fleet.nodes) {
      expect(await repeatWhile([0x88, 0x89], () => connack(node, 'other/u'))).toBe(0)
      expect(await node.metric('flockmq_barriers')).toBe(0)
    }
  }))

test('a killed restore refuses only its tenant, also after a restart, until it is run again', () =>
  using(async (fleet) => {
    const [node] = (await fleet.star(1, DISK)) as [NodeProcess]
    const command = await stuckRestore(node, tenantFile, 'writing')
    command.kill('SIGKILL')
    await node.kill()
    await node.start()
    const device = startDevice(node, 1)
    expect(await repeatWhile([503], () => publish(node, 'cmd', 'x', 'other'))).toBe(200)
    expect(await connack(node, 'other/u')).toBe(0)
    expect(await connack(node, 'acme/u')).toBe(0x88)
    expect(await publish(node, 'cmd', 'x')).toBe(503)
    expect(await succeed(node, 'status')).toMatch(/Restoring backup .* tenant "acme" are refused.*restore --cancel/)

    // A second run that ends during its check must not admit clients to the data of the first.
    const second = await stuckRestore(node, tenantFile, 'checking')
    second.kill('SIGINT')
    expect((await second.finished).code).toBe(130)
    expect(await connack(node, 'acme/u')).toBe(0x88)

    await succeed(node, 'restore', tenantFile)
    await until(() => expect(device.got).toEqual(QUEUED))
    expect(await node.metric('flockmq_barriers')).toBe(0)
  }))

test('a check disturbs no connected client, and its barrier ends with it; --cancel ends any other', () =>
  using(async (fleet) => {
    const [node] = (await fleet.star(1)) as [NodeProcess]
    const checking = await stuckRestore(node, tenantFile, 'checking')
    expect(await connack(node, 'acme/u')).toBe(0x88)
    expect(await publish(node, 'cmd', 'x')).toBe(200)
    checking.kill('SIGHUP')
    expect((await checking.finished).code).toBe(129)
    expect(await connack(node, 'acme/u')).toBe(0)

    const killed = await stuckRestore(node, tenantFile, 'checking')
    killed.kill('SIGKILL')
    expect(await repeatWhile([0x88, 0x89], () => connack(node, 'acme/u'))).toBe(0)

    const writing = await stuckRestore(node, tenantFile, 'writing')
    writing.kill('SIGINT')
    expect((await writing.finished).stderr).toMatch(/Clients are refused until/)
    expect(await connack(node, 'acme/u')).toBe(0x88)
    expect((await node.run('restore', tenantFile, '--cancel')).code).toBe(2)
    await succeed(node, 'restore', '--cancel')

    const device = startDevice(node, 1)
    await until(() => expect(device.present).toEqual([false]))
    expect((await node.run('restore', tenantFile)).stderr).toMatch(/Nothing was restored/)
    expect(await connack(node, 'acme/u')).toBe(0)
  }))

test("a tenant's backup ends the wait for that tenant, and a node without the routes is still restored", () =>
  using(async (fleet) => {
    const [node] = (await fleet.star(1, AWAIT)) as [NodeProcess]
    const api = await startProxy(node, (_, url) => (url.includes('/restores') ? 404 : null))
    const old = await runCli(['restore', tenantFile, '--api', api])
    expect(old).toMatchObject({ code: 0, stderr: expect.stringMatching(/Clients are not refused/) })
    expect(await connack(node, 'acme/u')).toBe(0x88)

    expect(await succeed(node, 'restore', tenantFile)).toMatch(/of all but tenant "acme" are refused/)
    expect([await connack(node, 'acme/u'), await connack(node, 'other/u')]).toEqual([0, 0x88])
    await succeed(node, 'restore', '--cancel')
    expect(await connack(node, 'other/u')).toBe(0)
  }))
