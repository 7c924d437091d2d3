/** Shows that a feature with stored data needs only its folder, its gate and one registration. The node and the commands are the real ones. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { FeatureDescriptor } from '../../../src/features/descriptor.ts'
import type { Engine } from '../../../src/kv/engine/engine.ts'
import type { TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'

// Test files share their modules. This one loads its own copies, so that all of them see the longer list.
vi.resetModules()
const { FEATURES } = await import('../../../src/features/index.ts')
const features = FEATURES as FeatureDescriptor[]
features.push((await import('./notes/index.ts')).notesFeature)
const gates = (await import('../../../src/cluster/feature-gates.ts')).ALL_GATES as string[]
gates.push('notes')

const { openOfflineEngine } = await import('../../../src/cli/commands/check.ts')
const { run } = await import('../../../src/cli/index.ts')
const { settingKey } = await import('../../../src/kv/meta/schema.ts')
const { openExistingDataDirectory } = await import('../../../src/data-dir/data-dir.ts')
const { hasStoredData } = await import('../../../src/features/has-data.ts')
const { startBroker } = await import('../../support/broker.ts')

const ROLES = ['read', 'operate', 'admin'] as const
const tokenOf = (name: string) => `${name}-0123456789abcdef0123456789abcdef`
const TOKENS = [
  ...ROLES.flatMap((role) => [`api.tokens.${role}.token=${tokenOf(role)}`, `api.tokens.${role}.role=${role}`]),
  ...[`token=${tokenOf('other')}`, 'role=admin', 'tenant=other'].map((setting) => `api.tokens.other.${setting}`),
]
const NOTE = '/tenants/acme/notes/door'
const folder = mkdtempSync(join(tmpdir(), 'flockmq-notes-'))
let broker: TestBroker

beforeAll(async () => {
  vi.stubEnv('FLOCKMQ_API_TOKEN', tokenOf('admin'))
  broker = await startBroker({ set: TOKENS })
  await call(broker, 'admin', 'PUT', NOTE, { text: 'locked' })
  await call(broker, 'admin', 'PUT', '/tenants/other/notes/door', { text: 'open' })
})

afterAll(async () => {
  await broker?.stop()
  rmSync(folder, { recursive: true, force: true })
  features.pop()
  gates.pop()
  vi.unstubAllEnvs()
  vi.resetModules()
})

async function call({ api }: TestBroker, as: string, method: string, path: string, body?: object) {
  const headers = { authorization: `Bearer ${tokenOf(as)}`, ...(body && { 'content-type': 'application/json' }) }
  const response = await fetch(`${api}/api/v1${path}`, { method, headers, body: body ? JSON.stringify(body) : null })
  return { status: response.status, body: (await response.json()) as Record<string, unknown> }
}

/** Runs a command in this process, and returns its exit code and its JSON output. */
async function flockmq(...args: string[]): Promise<{ code: number; output: Record<string, unknown> }> {
  let text = ''
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((chunk) => {
    text += chunk
    return true
  })
  const code = await run([...args, '--json']).finally(() => write.mockRestore())
  return { code, output: JSON.parse(text) }
}

function on({ api }: TestBroker): string[] {
  return ['--api', api, '--quiet']
}

/** Opens the store of a stopped node. */
async function withStore<Result>(data: string, use: (engine: Engine) => Result): Promise<Awaited<Result>> {
  const directory = openExistingDataDirectory(data)
  const engine = await openOfflineEngine(directory)
  try {
    return await use(engine)
  } finally {
    await engine.close()
    directory.lock.release()
  }
}

test('its routes are served with their roles, and audited', async () => {
  expect(await call(broker, 'read', 'GET', NOTE)).toEqual({ status: 200, body: { text: 'locked' } })
  const put = async (as: string) => (await call(broker, as, 'PUT', NOTE, { text: 'locked' })).status
  expect([await put('unknown'), await put('read'), await put('other'), await put('operate')]).toEqual([
    401, 403, 403, 200,
  ])
  // A read of the audit log waits only briefly for the entries that are not stored yet.
  const entries = async () => (await call(broker, 'admin', 'GET', '/audit')).body.entries
  for (const outcome of ['ok', 'refused']) {
    const entry = expect.objectContaining({ operation: expect.stringContaining('/notes/'), outcome })
    await until(async () => expect(await entries()).toContainEqual(entry))
  }
})

test('its gate, its metric and its roles for the console are published', async () => {
  const { gates } = (await call(broker, 'read', 'GET', '/gates')).body
  expect(gates).toContainEqual(expect.objectContaining({ feature: 'notes', open: true }))
  const metrics = await fetch(`${broker.api}/metrics`, { headers: { authorization: `Bearer ${tokenOf('read')}` } })
  expect(await metrics.text()).toMatch(/^flockmq_notes 2$/m)
  const access = await (await fetch(`${broker.api}/console/access.json`)).json()
  expect(access).toMatchObject({ 'PUT /tenants/{tenant}/notes/{name}': { role: 'operate' } })
})

test('it starts, takes part in a reload, and stops', async () => {
  const logged: string[] = []
  const info = (_: object, message: string) => void (message.startsWith('Notes') && logged.push(message))
  const node = await startBroker({ set: TOKENS, log: { ...silentLogger, info } })
  try {
    expect((await call(node, 'admin', 'POST', '/config/reload')).body.warnings).toEqual(['notes: 0 kept'])
    await call(node, 'admin', 'PUT', '/tenants/default/notes/freeze', { text: '' })
    expect((await call(node, 'admin', 'POST', '/config/reload')).body.detail).toContain('notes: the cluster is frozen')
  } finally {
    await node.stop()
  }
  expect(logged).toEqual(['Notes started', 'Notes configured', 'Notes configured', 'Notes stopped'])
})

test('it is backed up and restored into a new node, for one tenant or all', async () => {
  const [all, acme] = [join(folder, 'all.backup'), join(folder, 'acme.backup')]
  expect((await flockmq('backup', all, ...on(broker))).code).toBe(0)
  expect((await flockmq('backup', acme, '--tenant', 'acme', ...on(broker))).code).toBe(0)
  const target = await startBroker({ set: TOKENS })
  onTestFinished(() => target.stop())
  const texts = () =>
    Promise.all(
      ['acme', 'other'].map(
        async (tenant) => (await call(target, 'read', 'GET', `/tenants/${tenant}/notes/door`)).body.text,
      ),
    )
  expect(await texts()).toEqual([undefined, undefined])
  expect((await flockmq('restore', acme, ...on(target))).code).toBe(0)
  expect(await texts()).toEqual(['locked', undefined])
  expect((await flockmq('restore', all, ...on(target))).code).toBe(0)
  expect(await texts()).toEqual(['locked', 'open'])
})

test('a note counts as user data, and `check` finds a damaged one', async () => {
  const data = join(folder, 'data')
  const set = [...TOKENS, `node.data=${data}`]
  await (await startBroker({ set })).stop()
  expect(await withStore(data, hasStoredData)).toBe(false)
  const node = await startBroker({ set })
  await call(node, 'admin', 'PUT', NOTE, { text: 'locked' }).finally(() => node.stop())
  expect(await withStore(data, hasStoredData)).toBe(true)
  expect(await flockmq('check', data)).toMatchObject({ code: 0, output: { ok: true } })

  // The setting itself still decodes, so only the service's verifier can find this damage.
  const key = settingKey('notes', 'acme/door')
  await withStore(data, (engine) => {
    const value = Buffer.from(engine.get('cluster', key)!)
    value.write('next', value.indexOf('text'))
    return engine.write({ writes: [{ family: 'cluster', write: { type: 'put', key, value } }], sync: true })
  })
  const damage = { family: 'cluster', key: Buffer.from(key).toString('hex'), reason: 'The note has no text' }
  expect(await flockmq('check', data)).toMatchObject({ code: 1, output: { ok: false, damage: [damage] } })
})
