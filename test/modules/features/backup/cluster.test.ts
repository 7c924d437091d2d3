/** Backs up three running nodes, through the API and with the command. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Target } from '../../../../src/command/target.ts'
import { discoverApis, PageClient, reachableUrl } from '../../../../src/features/backup/cli/page-client.ts'
import { type BackupRecord, decodeRecords } from '../../../../src/features/backup/format/index.ts'
import { decodePage } from '../../../../src/features/backup/pages.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'
import { FORMAT, recordsOf, withoutUsage } from './sample.ts'

const ADMIN = 'admin-1b9d6bcd0bb5a1'
const ACME = 'acme-9b1deb4d3b7d4b'
const SECRET = 'connector-secret'

interface RequestOptions {
  method?: string
  body?: object | undefined
  token?: string
}

interface Range {
  id: string
  service: string
  leader: { node: string } | null
  replicas: { kind: string }[]
}

const nodes: Broker[] = []
const directory = mkdtempSync(join(tmpdir(), 'flockmq-backup-'))
let everything: BackupRecord[]

function send(path: string, { method = 'GET', body, token = ADMIN }: RequestOptions = {}) {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  return fetch(`${nodes[0]!.addresses.api}/api/v1${path}`, {
    method,
    headers,
    body: body ? JSON.stringify(body) : null,
  })
}

async function change(method: string, path: string, body?: object): Promise<void> {
  const response = await send(path, { method, body })
  expect(response.status, await response.text()).toBe(200)
}

async function listRanges(): Promise<Range[]> {
  return ((await (await send('/ranges')).json()) as { ranges: Range[] }).ranges
}

async function download(path: string, token = ADMIN): Promise<BackupRecord[]> {
  return await recordsOf([Buffer.from(await (await send(path, { token })).arrayBuffer())])
}

/** Describes a record briefly, so that a failed comparison does not print megabytes of payload. */
function nameOf(record: BackupRecord): string {
  if (record.type === 'queued') return `queued ${record.message?.topic}`
  if ('message' in record) return `${record.type} ${record.tenant} ${record.message.topic}`
  return `${record.type} ${'name' in record ? record.name : 'filter' in record ? record.filter : record.clientId}`
}

function startNode(name: string, seeds: string[]): Promise<Broker> {
  const api = { token: ADMIN, tokens: { acme: { token: ACME, role: 'admin', tenant: 'acme' } } } as const
  return startBroker({ node: { name }, cluster: { seeds }, api, log: { level: 'error' } })
}

beforeAll(async () => {
  const first = await startNode('n1', [])
  nodes.push(first, ...(await Promise.all(['n2', 'n3'].map((name) => startNode(name, [first.addresses.cluster!])))))
  await until(async () => {
    const voters = (await listRanges()).map(({ replicas }) => replicas.filter(({ kind }) => kind === 'voter').length)
    expect(voters).toEqual([3, 3, 3, 3])
  })
  await change('PUT', '/tenants/acme/settings', { settings: { connectionsMax: 5 } })
  await change('PUT', '/settings', { settings: { connectionsMax: 500 } })
  const definition = {
    type: 'http',
    url: `${first.addresses.api}/none`,
    headers: [`x-key: ${SECRET}`],
    out: [{ filter: 'alarm' }],
  }
  await change('POST', '/tenants/acme/connectors', { name: 'hook', definition })
  await change('POST', '/tenants/acme/connectors/hook/pause')
  await first.publish('alarm', 'open', { qos: 1, tenant: 'acme' })
  await first.publish('$state', 'on', { qos: 1, tenant: 'acme', retain: true, contentType: 'text/plain' })
  for (const clientId of ['a', 'b', 'c']) {
    const client = await connectAsync(first.url, { clientId, clean: false })
    await client.subscribeAsync(['$share/g/job', 'big/#'], { qos: 1 })
    await client.endAsync()
  }
  await first.publish('job', 'work', { qos: 1 })
  for (const topic of ['big/1', 'big/2', 'big/3', 'big/4']) {
    await first.publish(topic, Buffer.alloc(200_000, topic), { qos: 1, retain: true })
  }
  everything = await download('/backup')
})

afterAll(async () => {
  await Promise.all(nodes.map((node) => node.stop()))
  rmSync(directory, { recursive: true })
})

test('a download contains every kind of stored data', () => {
  const big = [1, 2, 3, 4].map((number) => `big/${number}`)
  expect(everything.map(nameOf)).toEqual([
    ...['setting acme', 'setting settings', 'connector hook'],
    ...['a', 'b', 'c'].flatMap((client) => [
      ...[`session ${client}`, 'subscription $share/g/job', 'subscription big/#'],
      ...big.map((topic) => `queued ${topic}`),
    ]),
    ...['connectorQueue hook', 'queued alarm', 'group $share/g/job', 'queued job', 'retained acme $state'],
    ...big.map((topic) => `retained default ${topic}`),
  ])
  expect(everything[2]).toMatchObject({ paused: true, redacted: false, definition: expect.stringContaining(SECRET) })
  expect(everything.at(-1)).toSatisfy(({ message }) => Buffer.alloc(200_000, 'big/4').equals(message.payload))
})

test("a tenant's admin gets only that tenant, without connector secrets", async () => {
  const own = await download('/tenants/acme/backup', ACME)
  expect(own.map(nameOf)).toEqual([
    'setting acme',
    'connector hook',
    'connectorQueue hook',
    'queued alarm',
    'retained acme $state',
  ])
  expect(own[1]).toMatchObject({ redacted: true, definition: expect.not.stringContaining(SECRET) })
  for (const path of ['/backup', '/backup/pages', '/tenants/default/backup']) {
    expect((await send(path, { token: ACME })).status).toBe(403)
  }
  const { next } = decodePage(Buffer.from(await (await send('/backup/pages')).arrayBuffer()))
  const foreign = await send(`/tenants/acme/backup/pages?after=${next}`, { token: ACME })
  const { block } = decodePage(Buffer.from(await foreign.arrayBuffer()))
  expect(withoutUsage(decodeRecords(FORMAT, block)).map(nameOf)).toEqual(own.slice(2).map(nameOf))
  expect((await send('/backup/pages?after=nonsense')).status).toBe(400)
})

test('flockmq backup writes a file that flockmq backup verify accepts', async () => {
  const file = join(directory, 'cluster.backup')
  const env = { FLOCKMQ_API_URL: nodes[1]!.addresses.api!, FLOCKMQ_API_TOKEN: ADMIN }
  const written = await runCli(['backup', file, '--json'], { env })
  expect(written.code, written.stderr).toBe(0)
  expect((await recordsOf([readFileSync(file)])).map(nameOf)).toEqual(everything.map(nameOf))
  const [intact, truncated] = await Promise.all([
    runCli(['backup', 'verify', file, '--json']),
    runCli(['backup', 'verify', '-'], { input: 'FLOCKMQB' }),
  ])
  expect(intact).toMatchObject({ code: 0, stdout: written.stdout })
  expect(truncated).toMatchObject({ code: 1, stderr: expect.stringContaining('The backup is truncated') })
})

test('a backup continues across a split, a leader transfer and the loss of its node', async () => {
  const target: Target = { api: nodes[2]!.addresses.api!, pid: null, token: ADMIN, cert: null }
  const others = await discoverApis(target)
  expect(others.toSorted()).toEqual([nodes[0]!.addresses.api, nodes[1]!.addresses.api].sort())
  const retries: string[] = []
  const client = new PageClient({
    targets: [target, ...others.map((api) => ({ ...target, api }))],
    tenant: null,
    retryMsMax: 60_000,
    signal: new AbortController().signal,
    onRetry: (message) => retries.push(message),
  })
  let page = await client.read(null)
  const records = decodeRecords(FORMAT, page.block)
  const { id } = (await listRanges()).find(({ service }) => service === 'inbox')!
  // Both are refused while the balancer moves the leader, and the transfer also while its target lags or already leads.
  const at = Buffer.from('default\0c\0').toString('hex')
  await repeatIfAllowed(() => change('POST', `/ranges/${id}/split`, { at }), ['CONFLICT'])
  await repeatIfAllowed(async () => {
    const { leader } = (await listRanges()).find((range) => range.id === id)!
    await change('POST', `/ranges/${id}/transfer`, { to: leader?.node === 'n2' ? 'n1' : 'n2' })
  }, ['CONFLICT', 'INVALID_ARGUMENT'])
  await nodes[2]!.stop()
  while (page.next !== null) {
    page = await client.read(page.next)
    records.push(...decodeRecords(FORMAT, page.block))
  }
  expect(retries[0]).toContain(target.api)
  expect(withoutUsage(records).map(nameOf)).toEqual(everything.map(nameOf))
})

test.each([
  ['http://0.0.0.0:8091', '10.0.0.2:7946', 'http://127.0.0.1:8091', 'http://10.0.0.2:8091'],
  ['https://[::]:8091', '[fd00::2]:7946', 'https://n1:8091', 'https://[fd00::2]:8091'],
  ['http://10.0.0.2:8091', '10.0.0.2:7946', 'https://n1:8091', null],
  ['http://127.0.0.1:8091', '10.0.0.2:7946', 'http://127.0.0.1:8091', null],
  ['http://127.0.0.1:8092', '127.0.0.1:7947', 'http://n1:8091', null],
])('a member that listens on %s with gossip on %s is reached from %s at %s', (listener, gossip, selected, url) => {
  expect(reachableUrl(listener, gossip, selected)).toBe(url)
})
