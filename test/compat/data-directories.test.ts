/** The current build opens the data directories and restores the backups of the releases, and serves all that is in them. */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import type { IPublishPacket } from 'mqtt-packet'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { fewerInCi } from '../suite/long.ts'
import { builtMain } from '../support/build.ts'
import { killNodes, type NodeProcess } from '../support/node-process.ts'
import { until } from '../support/wait.ts'
import { BACKLOG, CONNECTOR, PASSWORD } from './administration.ts'
import { clockSetTo, extractArchive } from './archive.ts'
import { Client, type ConnectOptions } from './client.ts'
import {
  archiveOf,
  BACKUP_ENGINE,
  BINARY,
  backupOf,
  ENGINES,
  FAN_OUT,
  GROUPS,
  HISTORY,
  IN_FLIGHT,
  JOBS,
  numbered,
  PROPERTIES,
  QUEUED,
  TENANT_SETTINGS,
  tokenFileOf,
  UNRELEASED,
} from './data-directory.ts'
import { DEPOT_USER, deadLettersOf, PACKERS, PARCELS } from './depot.ts'
import { CONFIGURED, CUSTOMERS, customerUser, PRINTERS, REVOKED, SUSPENSION_REASON } from './hosting.ts'
import { Installation } from './installation.ts'
import { door, MILL_SETTINGS, millUser, OWNER_LIMITS } from './mill.ts'
import { LINE_MEMBERS, ORDERS, PLANT_SETTINGS, plantUser } from './plant.ts'
import { hasDeclaredGroups, hasHosting, hasOwners, hasRules, hasStreams, isFirst, RELEASES } from './release.ts'

const text = ({ payload }: IPublishPacket) => payload.toString()

/** Acknowledges every delivery from now on, and collects the messages in `messages`. */
function consume(client: Client, messages: IPublishPacket[] = []): IPublishPacket[] {
  const keep = client.onPacket
  client.onPacket = (packet) => {
    if (packet.cmd === 'pubrel') return client.send({ cmd: 'pubcomp', messageId: packet.messageId! })
    if (packet.cmd !== 'publish') return keep(packet)
    messages.push(packet)
    if (packet.qos > 0) client.send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId: packet.messageId! })
  }
  for (const packet of client.packets.splice(0)) client.onPacket(packet)
  return messages
}

async function received(messages: IPublishPacket[], payload: string): Promise<void> {
  await until(
    () => `"${payload}" after [${messages.map(text)}]`,
    () => messages.map(text).includes(payload),
  )
}

/** The latest release, and then the others from the oldest. */
const FIXTURES = [RELEASES.at(-1)!, ...RELEASES.slice(0, -1)].flatMap((release) => [
  ...ENGINES.map((engine) => [`${engine} data directory`, release, engine] as const),
  ...(isFirst(release) ? [] : [['backup', release, BACKUP_ENGINE] as const]),
])
const SALVAGED = ['salvaged data directory', '68417114', 'lmdb'] as const
const OVERWRITING = ENGINES.map((engine) => [`copied-over ${engine} data directory`, '68417114', engine] as const)
/** CI opens the directories of the latest and the oldest release, and the latest backup. */
const CASES = fewerInCi([...FIXTURES, SALVAGED, ...OVERWRITING], 2 * ENGINES.length + 1)

describe.each(CASES)('the %s of release %s', (kind, release, engine) => {
  const isSalvaged = kind === SALVAGED[0]
  const isBackup = kind === 'backup' || isSalvaged
  const current = new Installation('.')
  let data: string
  let node: NodeProcess
  let publisher: Client

  beforeAll(async () => {
    await builtMain()
    data = mkdtempSync(join(tmpdir(), 'flockmq-compat-'))
    if (kind.startsWith('copied-over')) {
      const trial = await current.start(data, [`store.engine=${engine}`])
      await trial.ready()
      await trial.stop()
      execFileSync('tar', ['-xzf', archiveOf(release, engine), '--no-same-owner', '--overwrite', '-C', data])
    } else if (!isBackup) {
      extractArchive(archiveOf(release, engine), data)
      await current.output(['check', data])
    }
    node = await current.start(data)
    await node.ready()
    if (isBackup) await current.output(['restore', isSalvaged ? await salvage() : backupOf(release), '--data', data])
    publisher = await Client.connect(node.mqttPort, 'new-publisher', { clean: true })
  })
  afterAll(async () => {
    await killNodes()
    rmSync(data, { recursive: true, force: true })
  })

  async function salvage(): Promise<string> {
    const old = mkdtempSync(join(data, 'old-'))
    extractArchive(archiveOf(release, engine), old)
    await current.output(['salvage', old, `${old}.backup`])
    return `${old}.backup`
  }

  async function resume(clientId: string, options?: ConnectOptions): Promise<Client> {
    const client = await Client.connect(node.mqttPort, clientId, options)
    expect(client.connack.sessionPresent, `the session of ${clientId}`).toBe(true)
    return client
  }

  test('queues keep their order, QoS and properties, and subscriptions still match', async () => {
    await publisher.publish('queue/b', 'new', { qos: 2 })
    const v5 = consume(await resume('queue-v5'))
    const v3 = consume(await resume('queue-v3', { protocolVersion: 4 }))
    for (const messages of [v5, v3]) {
      await received(messages, 'new')
      expect(messages.map(text)).toEqual([...QUEUED, 'new'])
      expect(messages.map(({ qos }) => qos)).toEqual([...Array(10).fill(1), ...Array(11).fill(2)])
    }
    expect(v5[0]).toMatchObject({ topic: 'queue/a', properties: { ...PROPERTIES, subscriptionIdentifier: 42 } })
    expect(v5.at(-1)).toMatchObject({ topic: 'queue/b', properties: { subscriptionIdentifier: 42 } })
  })

  test('a payload that many queues share reaches each of them', async () => {
    const messages = await Promise.all(FAN_OUT.clients.map(async (id) => (await resume(id)).next('publish')))
    expect(messages.map(text)).toEqual(FAN_OUT.clients.map(() => FAN_OUT.payload))
  })

  test('unfinished deliveries continue at their step, with their packet ids', async () => {
    const client = await resume('in-flight')
    await publisher.publish('in-flight', 'new')
    await until('the resent packets', () => client.packets.length >= 4)
    expect(client.packets).toMatchObject([
      { cmd: 'pubrel', messageId: IN_FLIGHT.released },
      { cmd: 'publish', messageId: IN_FLIGHT.unreceived, qos: 2, dup: true, payload: Buffer.from('unreceived') },
      {
        cmd: 'publish',
        messageId: IN_FLIGHT.unacknowledged,
        qos: 1,
        dup: true,
        payload: Buffer.from('unacknowledged'),
      },
      { cmd: 'publish', payload: Buffer.from('new') },
    ])
  })

  // A backup keeps the packet id, but not which queues have the message: after a restore, it may arrive again.
  test.runIf(isBackup)('a QoS 2 publish that awaits its PUBREL can be completed', async () => {
    const sender = await resume('qos2-sender')
    sender.send({ cmd: 'pubrel', messageId: UNRELEASED })
    expect((await sender.next('pubcomp')).reasonCode).toBe(0)
    expect(text(await (await resume('qos2-watcher')).next('publish'))).toBe('once')
  })

  test.skipIf(isBackup)('a QoS 2 publish that is sent again before its PUBREL is delivered once', async () => {
    const sender = await resume('qos2-sender')
    for (const [payload, dup] of [
      ['once', true],
      ['packet id reused', false],
    ] as const) {
      sender.send({ cmd: 'publish', topic: 'qos2', payload, qos: 2, retain: false, dup, messageId: UNRELEASED })
      expect((await sender.next('pubrec')).reasonCode).toBe(0)
      sender.send({ cmd: 'pubrel', messageId: UNRELEASED })
      expect((await sender.next('pubcomp')).reasonCode).toBe(0)
    }
    const messages = consume(await resume('qos2-watcher'))
    await received(messages, 'packet id reused')
    expect(messages.map(text)).toEqual(['once', 'packet id reused'])
  })

  test.each(Object.keys(GROUPS))('the %s group delivers each waiting and new message to one member', async (name) => {
    const messages: IPublishPacket[] = []
    for (const clientId of numbered(`${name}-`, 2)) consume(await resume(clientId), messages)
    await publisher.publish(`${name}/jobs`, 'new')
    for (const job of [...JOBS, 'new']) await received(messages, job)
    const payloads = messages.map(text)
    expect(name === 'ordered' ? payloads : payloads.sort()).toEqual([...JOBS, 'new'])
  })

  test('retained messages are served by tenant, and can be replaced', async () => {
    const client = await Client.connect(node.mqttPort, 'reader', { clean: true })
    const messages = consume(client)
    await client.subscribe('retained/#', 2)
    await until('two retained messages', () => messages.length >= 2)
    expect(messages.sort((a, b) => a.topic.localeCompare(b.topic))).toMatchObject([
      { topic: 'retained/binary', payload: BINARY, qos: 2, retain: true, properties: PROPERTIES },
      { topic: 'retained/plain', payload: Buffer.from('new'), qos: 1, retain: true },
    ])
    expect(messages[0]!.properties?.messageExpiryInterval).toBeGreaterThan(0)
    const retained = (tenant: string, name: string) =>
      node.fetch('GET', `/api/v1/tenants/${tenant}/retained/message?topic=retained/${name}`)
    expect((await retained('default', 'deleted')).status).toBe(404)
    await publisher.publish('retained/plain', 'newer', { retain: true })
    expect(await (await retained('default', 'plain')).json()).toMatchObject({ payload: 'newer' })
    expect(await (await retained('acme', 'plain')).json()).toMatchObject({ payload: 'of acme' })
  })

  test('settings, quotas and traffic rules are kept and enforced', async () => {
    type Settings = { settings: { name: string; value: unknown }[] }
    const { settings } = await node.call<Settings>('GET', '/tenants/acme/settings')
    expect(Object.fromEntries(settings.map(({ name, value }) => [name, value]))).toMatchObject(TENANT_SETTINGS)
    expect(await node.call('GET', '/traffic')).toMatchObject({ rules: [{ prefix: 'gold', tag: 'premium' }] })
    const acme = { username: 'acme/alice', clean: true }
    const first = await Client.connect(node.mqttPort, 'first', acme)
    expect(first.connack.properties?.maximumQoS).toBe(TENANT_SETTINGS.maximumQos)
    expect((await new Client(node.mqttPort, 'second', acme).next('connack')).reasonCode).toBe(0x97)
  })

  // A backup has no wills.
  test.skipIf(isBackup)(
    'wills of lost connections are published once, and a delayed will when its session ends',
    async () => {
      const messages = consume(await resume('will-watcher'))
      for (const name of ['clean', 'persistent']) await received(messages, name)
      expect(messages.map(text).sort()).toEqual(['clean', 'persistent'])
      await Client.connect(node.mqttPort, 'will-delayed', { clean: true })
      await received(messages, 'delayed')
      expect(messages.slice(2)).toMatchObject([{ topic: 'wills/delayed', qos: 1 }])
    },
  )

  test.runIf(hasStreams(release))(
    'a stream keeps its messages and the position of its reader, and records',
    async () => {
      const stream = () => node.call('GET', '/tenants/default/streams/history')
      await until(async () => expect(await stream()).toMatchObject({ retentionBytes: 2 ** 50 }))
      await publisher.publish('history/a', 'new')
      const replay = await Client.connect(node.mqttPort, 'replay', { clean: true })
      const all = consume(replay)
      await replay.subscribe('$stream/history@earliest', 1)
      const unread = consume(await resume('stream-reader'))
      for (const messages of [all, unread]) await received(messages, 'new')
      expect(all.map(text)).toEqual([...HISTORY.payloads, 'new'])
      expect(unread.map(text)).toEqual([...HISTORY.payloads.slice(HISTORY.read), 'new'])
    },
  )

  // A new cluster starts at today's time, so a restore leaves the message out as overdue.
  test.runIf(hasStreams(release) && !isBackup)('a delayed message is still pending', async () => {
    const { messages } = await node.call<{ messages: { id: string }[] }>('GET', '/tenants/default/delayed')
    expect(messages).toMatchObject([{ topic: 'later', qos: 1 }])
    expect(await node.call('GET', `/tenants/default/delayed/${messages[0]!.id}`)).toMatchObject({
      payload: 'pending',
    })
  })

  describe.runIf(hasRules(release))('the tenant with rules', () => {
    const worker = plantUser('worker')

    test('a long backlog reaches its session, and one member of its ordered group', async () => {
      const session = consume(await resume('billing', plantUser('billing')))
      const group: IPublishPacket[] = []
      for (const clientId of LINE_MEMBERS) consume(await resume(clientId, worker), group)
      for (const messages of [session, group]) {
        await received(messages, ORDERS.at(-1)!)
        expect(messages.map(text)).toEqual(ORDERS)
      }
    })

    test('its settings are kept, and so are the copies for overlapping subscriptions', async () => {
      type Settings = { settings: { name: string; value: unknown }[] }
      const { settings } = await node.call<Settings>('GET', '/tenants/plant/settings')
      expect(Object.fromEntries(settings.map(({ name, value }) => [name, value]))).toMatchObject(PLANT_SETTINGS)
      const copies = consume(await resume('overlapping', worker))
      await until('both copies', () => copies.length >= 2)
      expect(copies.map(({ properties }) => properties?.subscriptionIdentifier).sort()).toEqual([1, 2])
    })

    test('a rule sees the user of a new message, and of a stored will', async () => {
      const watcher = await resume('signed-watcher', worker)
      const messages = consume(watcher)
      if (!isBackup) await received(messages, 'will')
      await watcher.publish('signed', 'new')
      await received(messages, 'new')
      expect(messages.map(({ topic }) => topic)).toEqual(Array(isBackup ? 1 : 2).fill('signed/worker'))
    })
  })

  describe.runIf(hasOwners(release))('the tenant with owners and limits', () => {
    test('its settings and the limits of its user are kept', async () => {
      type Settings = { settings: { name: string; value: unknown }[] }
      const { settings } = await node.call<Settings>('GET', '/tenants/mill/settings')
      expect(Object.fromEntries(settings.map(({ name, value }) => [name, value]))).toMatchObject(MILL_SETTINGS)
      expect(await node.call('GET', '/tenants/mill/users/owner')).toMatchObject({ limits: OWNER_LIMITS })
    })

    test('the owner of a session resumes it, and gets the earlier change and the next one', async () => {
      const owner = await resume('owned', millUser('owner'))
      const messages = consume(owner)
      await owner.publish('door', door(false))
      await received(messages, door(false))
      expect(messages.map(text)).toEqual([door(true), door(false)])
    })
  })

  test.runIf(hasDeclaredGroups(release))(
    'a declared group keeps its settings, its jobs and its dead letter',
    async () => {
      expect(await node.call('GET', PACKERS.route)).toMatchObject({ orderKey: 'topic', attemptsMax: 3, window: 1 })
      const lossless = { messagesMax: 0, bytesMax: 0, dropPolicy: 'refuse', state: 'collecting' }
      await until(async () => expect(await node.call('GET', PACKERS.route)).toMatchObject(lossless))
      expect(await deadLettersOf(node)).toMatchObject([{ reason: 'rejected', message: { payload: PARCELS.rejected } }])
      const worker = await Client.connect(node.mqttPort, 'third', DEPOT_USER)
      const jobs = consume(worker)
      await worker.subscribe(PACKERS.filter, 1)
      await received(jobs, PARCELS.waiting.at(-1)!)
      await current.output(['groups', 'dead-letters', 'retry', 'packers', '--all', '--tenant', 'depot', '--data', data])
      await received(jobs, PARCELS.rejected)
      expect(jobs.map(text)).toEqual([...PARCELS.waiting, PARCELS.rejected])
    },
  )

  describe.runIf(hasHosting(release))('customers', () => {
    const retained = (tenant: string) =>
      node.fetch('GET', `/api/v1/tenants/${tenant}/retained/message?topic=invoices/1`)

    test('a suspended tenant is refused, and has its data when it is resumed', async () => {
      expect(await node.call('GET', '/tenants/unpaid/state')).toMatchObject({
        state: 'suspended',
        reason: SUSPENSION_REASON,
      })
      expect((await new Client(node.mqttPort, 'app', customerUser('unpaid')).next('connack')).reasonCode).toBe(0x8a)
      await current.output(['tenants', 'resume', 'unpaid', '--data', data])
      const client = await Client.connect(node.mqttPort, 'app', customerUser('unpaid'))
      await client.subscribe('invoices/#', 1)
      expect(text(await client.next('publish'))).toBe('of unpaid')
    })

    test('the name of a deleted tenant is free, and has no data', async () => {
      expect((await retained('former')).status).toBe(404)
      const client = await Client.connect(node.mqttPort, 'app', customerUser('former'))
      await client.publish('invoices/1', 'of the next customer', { retain: true })
      expect(await (await retained('former')).json()).toMatchObject({ payload: 'of the next customer' })
    })

    test('a group still requires acknowledgements, and has its job', async () => {
      expect(await node.call('GET', PRINTERS.route)).toMatchObject({ requireAcks: true })
      const worker = await Client.connect(node.mqttPort, 'printer', customerUser('billed'))
      worker.send({ cmd: 'subscribe', messageId: 100, subscriptions: [{ topic: PRINTERS.filter, qos: 0 }] })
      expect((await worker.next('suback')).granted).toEqual([0x83])
      await worker.subscribe(PRINTERS.filter, 1)
      expect(text(await worker.next('publish'))).toBe('of billed')
    })

    test('a revocation is kept', async () => {
      expect(await node.call('GET', '/revocations')).toMatchObject({
        revocations: [{ kind: 'key', reason: REVOKED.reason, certificates: [{ commonName: REVOKED.commonName }] }],
      })
    })
  })

  describe.skipIf(isFirst(release))('administration', () => {
    const reasonCode = async (clientId: string, options?: ConnectOptions) =>
      (await new Client(node.mqttPort, clientId, { clean: true, ...options }).next('connack')).reasonCode

    test('an API token keeps its secret, role and tenant', async () => {
      const headers = { authorization: `Bearer ${readFileSync(tokenFileOf(release, engine), 'utf8').trim()}` }
      const status = async (path: string) => (await fetch(`${node.api}/api/v1/tenants/${path}`, { headers })).status
      expect(await status('acme/settings')).toBe(200)
      expect(await status('acme/tokens')).toBe(403)
      expect(await status('default/settings')).toBe(403)
    })

    test('bans are enforced until they expire', async () => {
      expect(await reasonCode('banned')).toBe(0x8a)
      expect(await reasonCode('banned-in-2020')).toBe(0)
      expect(await node.call('GET', '/bans')).toMatchObject({ bans: [{ kind: 'address', value: '203.0.113.0/24' }] })
    })

    test('a paused connector keeps its secret, its route and its backlog', async () => {
      const posted: string[] = []
      const endpoint = createServer(async (request, response) => {
        const { messages } = (await json(request)) as { messages: { payload: string }[] }
        posted.push(...messages.map(({ payload }) => `${request.headers.authorization} ${payload}`))
        response.end()
      }).listen(0, '127.0.0.1')
      onTestFinished(() => void endpoint.close())
      await once(endpoint, 'listening')
      await publisher.publish('alarms/door', 'new')
      // An update that omits a secret keeps the stored one.
      const url = `http://127.0.0.1:${(endpoint.address() as AddressInfo).port}/`
      const input = JSON.stringify({ ...CONNECTOR, url, headers: undefined })
      await current.output(['connectors', 'update', 'hook', '--data', data], { input })
      await node.call('POST', '/tenants/default/connectors/hook/resume')
      await until('the backlog', () => posted.length > BACKLOG.length)
      expect(posted).toEqual([...BACKLOG, 'new'].map((payload) => `Bearer sample ${payload}`))
    })

    test('users keep their passwords and roles', async () => {
      expect((await node.kill('SIGTERM'))!.code).toBe(0)
      node = await current.start(data, ['plugins.auth=builtin'])
      await node.ready()
      const password = Buffer.from(PASSWORD)
      const alice = await Client.connect(node.mqttPort, 'alice', { username: 'alice', password, clean: true })
      await alice.publish('sensors/alice/1', 'allowed')
      await expect(alice.publish('sensors/bob/1', 'denied')).rejects.toThrow(`code ${0x87}`)
      expect(await reasonCode('wrong', { username: 'alice', password: Buffer.from('wrong') })).toBe(0x86)
      expect(await reasonCode('disabled', { username: 'disabled', password })).toBe(0x87)
    })
  })

  test('the node stops cleanly and leaves an undamaged data directory', async () => {
    expect((await node.kill('SIGTERM'))!.code).toBe(0)
    expect(await current.run(['check', data])).toMatchObject({ code: 0 })
  })
})

// Usage expires, so this node runs on the day after the recording. It also has the configuration that the release had.
test.for(CASES.filter(([, release]) => hasHosting(release)))(
  'the %s of release %s keeps the usage and the stored settings',
  async ([kind, release, engine]) => {
    await builtMain()
    const current = new Installation('.')
    const data = mkdtempSync(join(tmpdir(), 'flockmq-compat-'))
    onTestFinished(async () => {
      await killNodes()
      rmSync(data, { recursive: true, force: true })
    })
    if (kind !== 'backup') extractArchive(archiveOf(release, engine), data)
    const env = clockSetTo(Date.UTC(2020, 0, 2))
    const node = await current.start(data, [`${CONFIGURED.key}=${CONFIGURED.value}`], { env })
    await node.ready()
    if (kind === 'backup') await current.output(['restore', backupOf(release), '--data', data], { env })

    const { days } = await node.call<{ days: { tenant: string }[] }>('GET', '/usage?from=2020-01-01&to=2020-01-01')
    expect(CUSTOMERS.map((name) => days.filter(({ tenant }) => tenant === name))).toMatchObject([
      [{ messagesIn: 1, deletedAtMs: null }],
      [{ messagesIn: 1, deletedAtMs: null }],
      [{ messagesIn: 1, deletedAtMs: expect.any(Number) }],
    ])
    // A backup has no settings from the configuration, unless the files of its nodes differed.
    if (kind === 'backup') return
    const status = JSON.parse((await current.run(['status', '--json', '--data', data], { env })).stdout)
    expect(status.details.settings.stored).toMatchObject([
      { key: CONFIGURED.key, value: String(CONFIGURED.value), source: 'file', waitsFor: [] },
    ])
  },
)
