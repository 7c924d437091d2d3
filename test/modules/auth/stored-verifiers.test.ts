import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { encodeUser } from '../../../src/auth/builtin/records.ts'
import { StoredVerifiers, type StoredVerifiersOptions } from '../../../src/auth/passwords/stored-verifiers.ts'
import { decodeVerifiers, encodeVerifiers, KEY_RECORD } from '../../../src/auth/passwords/verifier-records.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { frozen } from '../../support/formats.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { ManualClock, recordingLogger, temporaryFolder } from '../plugin/helpers.ts'
import { PasswordScene, slowHash } from './password-scene.ts'

const [HASH, OTHER_HASH] = [await slowHash('right'), await slowHash('other')]
const DAY_MS = 24 * 3_600_000
const BUILTIN = { provider: 'builtin' } as const

function cluster() {
  const [records, clock, log] = [new MemoryRecords(), new ManualClock(), recordingLogger()]
  const startNode = async (options: Partial<StoredVerifiersOptions> = {}) => {
    const node = new PasswordScene({}, clock)
    const defaults = { records, clock, log, secrets: ['old'], isEnabled: true, deletes: true }
    node.checker.storedVerifiers = await StoredVerifiers.start({ ...defaults, ...options })
    return node
  }
  const setUser = (name: string, passwordHash: string, disabled = false) =>
    records.write([
      encodeUser({ tenant: 'acme', name, passwordHash, roles: [], disabled, clientId: null, createdMs: 0 }),
    ])
  const names = () => records.scan({ table: 'verifiers', limit: 1_000 }).records.map(({ name }) => name)
  return { records, clock, log, startNode, setUser, names }
}

function setPasswords({ checker }: PasswordScene, count: number): void {
  for (let i = 0; i < count; i++)
    checker.passwordSet({ provider: 'file', tenant: 'acme', user: `u${i}` }, HASH, 'right')
}

test.each(['builtin', 'file', 'postgres'] as const)(
  '%s: after one login, a new process needs no hash and no quorum',
  async (provider) => {
    const { records, startNode, setUser } = cluster()
    await setUser('a', HASH)
    expect(await (await startNode()).logIn('a', HASH, 'right', { provider })).toBe(0)
    records.writable = false
    const node = await startNode()
    expect(node.start('a', HASH, 'right', { provider }).code).toBe(0)
    expect([await node.logIn('a', HASH, 'other', { provider }), node.metric('hashes_total')]).toEqual([0x86, 0])
    expect(await node.logIn('a', OTHER_HASH, 'right', { provider })).toBe(0x86)
    expect(await node.logIn('a', OTHER_HASH, 'other', { provider })).toBe(0)
  },
)

frozen(
  'verifiers',
  { encode: encodeVerifiers, decode: decodeVerifiers },
  {
    one: [
      [{ day: 20_000, hashTag: Buffer.alloc(16, 1), passwordTag: Buffer.alloc(32, 2) }],
      `01 00004e20 ${'01'.repeat(16)} ${'02'.repeat(32)}`,
    ],
  },
)

test('a stored key and its verifier keep their meaning', async () => {
  const { records, startNode } = cluster()
  await records.write([
    {
      ...KEY_RECORD,
      value: Buffer.from(
        'AQEBAQEBAQEBAQEBATlA0O5rXLsVNb95UfLlcEOYXeegRd3qWP9FUqb+qU4RSonOIiRGaLIAabnGgINofQ',
        'base64',
      ),
    },
    {
      table: 'verifiers',
      tenant: 'acme',
      name: 'file/a',
      value: Buffer.from('AQAAAABTlOPCASYZa75hpCDjumInh/cSFKDBAX4sKlv3R8yftaA3PSYtIhAzhldTHHfdhEs', 'base64'),
    },
  ])
  expect((await startNode()).start('a', '$scrypt$ln=7,r=8,p=1$c2FsdA$7K8ub00OVGNyBrS++LYyhQ', 'right').code).toBe(0)
})

test('nodes with different users files keep each their verifier, also if they write at the same time', async () => {
  const { startNode } = cluster()
  const [first, second, third] = [await startNode(), await startNode(), await startNode()]
  first.checker.passwordSet({ provider: 'file', tenant: 'acme', user: 'a' }, HASH, 'right')
  second.checker.passwordSet({ provider: 'file', tenant: 'acme', user: 'a' }, OTHER_HASH, 'other')
  await first.elapse(500)
  expect([third.start('a', HASH, 'right').code, third.start('a', OTHER_HASH, 'other').code]).toEqual([0, 0])
})

test('verifiers wait for the cluster, the replica and a quorum, and are then written in batches', async () => {
  const { records, startNode } = cluster()
  records.writable = false
  const node = await startNode()
  const write = vi.spyOn(records, 'write')
  setPasswords(node, 250)
  expect(await node.logIn('x'.repeat(2_000), HASH, 'right')).toBe(0)
  expect(write).not.toHaveBeenCalled()
  for (const isLoaded of [false, true]) {
    records.setLoaded(isLoaded)
    await node.elapse(2_000)
    expect([node.start('u1', HASH, 'right').code, node.metric('verifiers_pending')]).toEqual([0, 250])
  }
  records.writable = true
  write.mockClear()
  await node.elapse(2_000)
  expect(write.mock.calls.map(([writes]) => writes.length)).toEqual([1, 100, 100, 50])
  expect([node.metric('verifiers'), node.metric('verifiers_pending')]).toEqual([250, 0])
})

test('a rotation of the secret keeps the verifiers, and a replaced secret starts again without a fight', async () => {
  const { records, startNode, log } = cluster()
  const hashesWith = async (...secrets: string[]) => {
    const node = await startNode({ secrets })
    expect(await node.logIn('a', HASH, 'right')).toBe(0)
    return node.metric('hashes_total')
  }
  const first = await startNode()
  await first.logIn('a', HASH, 'right')
  expect([await hashesWith('old', 'new'), await hashesWith('new', 'old'), await hashesWith('new')]).toEqual([0, 0, 0])
  expect([await hashesWith('unrelated'), await hashesWith('unrelated')]).toEqual([1, 0])
  expect(log.lines.map(({ message }) => message)).toEqual([expect.stringContaining('another cluster.secret')])
  const { revision } = records
  expect(await first.logIn('b', HASH, 'right')).toBe(0)
  await first.elapse(3_000)
  expect(records.revision).toBe(revision)
})

test("a stored user's verifier goes with its password, and others expire unless they are used", async () => {
  const { records, clock, startNode, setUser, names } = cluster()
  const worker = await startNode({ deletes: false })
  for (const name of ['changed', 'deleted', 'disabled', 'missed']) {
    await setUser(name, HASH)
    await worker.logIn(name, HASH, 'right', BUILTIN)
  }
  setPasswords(worker, 2)
  await setUser('missed', OTHER_HASH)
  const node = await startNode()
  await setUser('changed', OTHER_HASH)
  await setUser('disabled', HASH, true)
  await records.write([{ table: 'users', tenant: 'acme', name: 'deleted', value: null }])
  await node.elapse(300)
  expect(names()).toEqual(['key', 'builtin/disabled', 'builtin/missed', 'file/u0', 'file/u1'])
  for (let i = 0; i < 2; i++) {
    clock.advance(300 * DAY_MS)
    await node.logIn('u1', HASH, 'right')
  }
  await node.elapse(2 * DAY_MS, DAY_MS)
  expect(names()).toEqual(['key', 'builtin/disabled', 'file/u1'])
})

test('turning verifiers off erases them and their key', async () => {
  const { startNode, names } = cluster()
  const first = await startNode()
  setPasswords(first, 100)
  await first.checker.storedVerifiers!.stop(1_000)
  expect(names()).toHaveLength(101)
  const node = await startNode({ isEnabled: false })
  for (let i = 0; i < 2; i++) expect(await node.logIn('u1', HASH, 'right')).toBe(0)
  expect([names(), node.metric('hashes_total')]).toEqual([[], 1])
})

test('without a secret, verifiers stay in memory, and the log names the remedy', async () => {
  const { startNode, names, log } = cluster()
  const node = await startNode({ secrets: [] })
  setPasswords(node, 250)
  expect([await node.logIn('u1', HASH, 'right'), node.metric('hashes_total'), names()]).toEqual([0, 0, []])
  const message = expect.stringContaining('set cluster.secret')
  expect(log.lines).toMatchObject(['info', 'warn'].map((level) => ({ level, message })))
})

test.each([
  ['flockmq.yml', 'secretFile: ROOT/data-secret', true],
  ['flockmq.yml', 'secretFile: ROOT/data/secret', false],
  ['flockmq.yml', `secret: "\${file:ROOT/data/secret}"`, false],
  ['flockmq.yml', 'secret: abcdefghijklmnopqrstuvwxyz', true],
  ['data/flockmq.yml', 'secret: abcdefghijklmnopqrstuvwxyz', false],
  ['data/flockmq.yml', `secret: "\${SECRET}"`, true],
])('%s with %s stores verifiers: %s', (name, secret, isStored) => {
  const root = temporaryFolder()
  const environment = { SECRET: 'x'.repeat(32) }
  mkdirSync(join(root, 'data'))
  for (const each of ['data-secret', 'data/secret']) writeFileSync(join(root, each), environment.SECRET)
  const file = join(root, name)
  writeFileSync(file, `node: { data: ROOT/data }\ncluster: { ${secret} }`.replaceAll('ROOT', root))
  const machine = { hostName: 'test', memoryBytes: 2 ** 33, cores: 8 }
  const { config, warnings } = loadConfig({ file, settings: ['plugins.auth=builtin'], environment, machine })
  expect([config.plugins.storeVerifiers, config.mqtt.limits.passwordHashesMax]).toEqual([isStored, 7])
  expect(warnings).toEqual(isStored ? [] : [expect.stringContaining('out of the data directory')])
})
