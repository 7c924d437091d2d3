/** A restore brings a deleted tenant back, and keeps a former customer out of the next one's tenant. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { createBackup } from '../../../../src/features/backup/cli/create.ts'
import { type RestoreFlags, restore } from '../../../../src/features/backup/cli/restore.ts'
import { type BackupRecord, encodeRecords, verifyBackup } from '../../../../src/features/backup/format/index.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'
import { bytesOf, FORMAT } from './sample.ts'

const directory = mkdtempSync(join(tmpdir(), 'flockmq-tenant-owners-'))
const tokenFile = join(directory, 'token')
const ROOT = 'operator-1b9d6bcd0bb5a1'
const NONE = { broughtBack: [], merged: [], leftOut: [], suspended: [], keptActive: [] }
let broker: Broker
let files = 0

beforeAll(async () => {
  writeFileSync(tokenFile, ROOT)
  broker = await startBroker({
    store: { engine: 'memory' },
    log: { level: 'error' },
    api: { token: ROOT },
    usage: { flushSeconds: 1 },
  })
})
afterAll(async () => {
  await broker.stop()
  rmSync(directory, { recursive: true })
})

function api(method: string, path: string, body?: object, token = ROOT): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, ...(body && { 'content-type': 'application/json' }) }
  return fetch(`${broker.addresses.api}/api/v1${path}`, { method, headers, body: body ? JSON.stringify(body) : null })
}

async function json<Result>(method: string, path: string, body?: object): Promise<Result> {
  const response = await api(method, path, body)
  expect(response.ok, await response.clone().text()).toBe(true)
  return (await response.json()) as Result
}

async function signUp(tenant: string, name = 'first'): Promise<string> {
  return (await json<{ token: string }>('POST', `/tenants/${tenant}/tokens`, { name, role: 'admin' })).token
}

async function admits(tenant: string, token: string): Promise<boolean> {
  return (await api('GET', `/tenants/${tenant}/settings`, undefined, token)).ok
}

async function messagesIn(tenant: string): Promise<number> {
  const { days } = await json<{ days: { messagesIn: number }[] }>('GET', `/tenants/${tenant}/usage`)
  return days.reduce((sum, day) => sum + day.messagesIn, 0)
}

async function publish(tenant: string): Promise<void> {
  const before = await messagesIn(tenant)
  await json('POST', `/tenants/${tenant}/publish`, { topic: 'a', payload: 'x', qos: 1, retain: true })
  await until(async () => expect(await messagesIn(tenant)).toBe(before + 1))
}

async function remove(tenant: string): Promise<void> {
  await json('DELETE', `/tenants/${tenant}`)
  await until(async () => expect(await json('GET', `/tenants/${tenant}/deletion`)).toMatchObject({ progress: null }))
}

/** Backs up the cluster, and keeps only the given tenants, so that the tests do not see each other's. The header is that of 0.6.0. */
async function backUp(tenants: string[], claimed: { createdAtMs?: number; tenant?: string } = {}): Promise<string> {
  const bytes = Buffer.from(await (await api('GET', '/backup')).arrayBuffer())
  const isKept = (record: BackupRecord) => tenants.includes(FORMAT.tenantOf(record) ?? '')
  const file = join(directory, `backup-${++files}`)
  const records: BackupRecord[] = []
  const { header } = await verifyBackup(FORMAT, [bytes], (_, block) => records.push(...block))
  writeFileSync(file, await bytesOf(records.filter(isKept), { ...header, clusterTimeMs: undefined, ...claimed }))
  return file
}

/** Returns what the command reports about tenants, or its text. */
async function run(file: string, flags: Partial<RestoreFlags> = {}): Promise<object | string> {
  let output = ''
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => Boolean((output += text)))
  const all = { api: broker.addresses.api!, tokenFile, onConflict: 'skip', timeout: 20, json: true, ...flags } as const
  await restore(file, all).finally(() => write.mockRestore())
  return all.json ? JSON.parse(output).tenants : output
}

test('one tenant comes back with its usage, and a former owner only if it is named', async () => {
  const [acme, oops] = [await signUp('acme'), await signUp('oops')]
  await Promise.all([publish('oops'), signUp('late')])
  await json('POST', '/tenants/late/suspend', {})
  const file = await backUp(['acme', 'oops', 'late'])
  await json('POST', '/tenants/late/resume')
  await publish('oops')
  await Promise.all([remove('acme'), remove('oops')])
  await signUp('acme', 'second')

  const predicted = { ...NONE, broughtBack: ['oops'], leftOut: ['acme'], keptActive: ['late'] }
  expect(await run(file, { dryRun: true })).toEqual(predicted)
  expect([await admits('oops', oops), await messagesIn('oops')]).toEqual([false, 0])
  expect(await run(file, { tenant: 'oops' })).toEqual({ ...NONE, broughtBack: ['oops'] })
  expect([await admits('oops', oops), await messagesIn('oops')]).toEqual([true, 2])

  expect(await run(file)).toEqual({ ...predicted, broughtBack: [] })
  expect(await run(file, { json: false })).toMatch(/^The restore has left out the tenants below\..*"acme" is left out/s)
  expect(await json('GET', '/tenants/late/state')).toMatchObject({ state: 'active' })
  expect(await run(file, { onConflict: 'replace' })).toEqual({ ...NONE, leftOut: ['acme'], suspended: ['late'] })
  expect(await json('GET', '/tenants/late/state')).toMatchObject({ state: 'suspended' })
  expect(await admits('acme', acme)).toBe(false)
  expect(await run(file, { tenant: 'acme' })).toEqual({ ...NONE, merged: ['acme'] })
  expect(await admits('acme', acme)).toBe(true)
})

test('two deleted owners of a name never meet, even if the clock of a backup was ahead', { tags: 'long' }, async () => {
  const first = await signUp('twice')
  await publish('twice')
  const older = await backUp(['twice'], { createdAtMs: Date.now() + 3_600_000, tenant: 'twice' })
  await remove('twice')
  const second = await signUp('twice', 'second')
  await publish('twice')
  await publish('twice')
  const newer = await backUp(['twice'])
  await expect(run(older)).rejects.toThrow(/Nothing was restored.\nTenant "twice" is left out/)
  await remove('twice')
  expect(await run(older)).toEqual({ ...NONE, broughtBack: ['twice'] })
  expect(await run(newer)).toEqual({ ...NONE, leftOut: ['twice'] })
  expect([await admits('twice', first), await admits('twice', second)]).toEqual([true, false])
  expect(await messagesIn('twice')).toBe(1)
  await remove('twice')
  await signUp('twice', 'third')
  await expect(run(older)).rejects.toThrow('is left out')
})

/** Runs the command, and shifts the one time that it takes from its machine's clock. */
async function backUpWithClock(tenant: string, aheadMs: number): Promise<string> {
  const written = join(directory, `backup-${++files}`)
  await createBackup(written, { api: broker.addresses.api!, tokenFile, tenant, timeout: 20, quiet: true })
  const records: BackupRecord[] = []
  const { header } = await verifyBackup(FORMAT, [readFileSync(written)], (_, block) => records.push(...block))
  writeFileSync(written, await bytesOf(records, { ...header, createdAtMs: header.createdAtMs + aheadMs }))
  return written
}

test('the clock of the machine that makes a backup does not decide who owns a name', async () => {
  await signUp('clock')
  const former = await backUpWithClock('clock', 3_600_000)
  await remove('clock')
  await signUp('clock', 'second')
  expect(await run(await backUpWithClock('clock', -3_600_000))).toEqual(NONE)
  await expect(run(former)).rejects.toThrow('is left out')
})

test("usage identifies the current owner in an earlier release's backup whose clock was behind", async () => {
  await signUp('slow')
  await remove('slow')
  await publish('slow')
  expect(await run(await backUp(['slow'], { createdAtMs: Date.now() - 3_600_000 }))).toEqual(NONE)
})

test('usage that began after the backup comes back too', { tags: 'long' }, async () => {
  await signUp('young')
  const file = await backUp(['young'])
  await publish('young')
  await remove('young')
  await run(file)
  expect(await messagesIn('young')).toBe(1)
})

test("restoring one tenant does not admit the clients of another's interrupted restore", async () => {
  const phase = (phase: string, tenant: string) =>
    json<{ refusals: string[] }>('PUT', '/restores/shared', { phase, tenants: [tenant] })
  await phase('writing', 'half')
  const body = encodeRecords(FORMAT, [
    { type: 'setting', section: 'tenants', name: 'half', value: Buffer.from('{"presence":true}') },
  ])
  const headers = { authorization: `Bearer ${ROOT}` }
  const written = await fetch(`${broker.addresses.api}/api/v1/restore/shared`, {
    method: 'POST',
    headers,
    body,
  } as RequestInit)
  expect(written.ok).toBe(true)
  expect((await phase('writing', 'whole')).refusals).toEqual([expect.stringContaining('"half", "whole"')])
  expect((await phase('finished', 'whole')).refusals).toEqual([expect.stringContaining('tenant "half" are')])
  expect((await phase('finished', 'half')).refusals).toEqual([])
})
