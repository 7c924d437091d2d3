import { expect, onTestFinished, test } from 'vitest'
import {
  FIRST_USER_MARKER,
  FirstUser,
  type FirstUserChange,
  type FirstUserOptions,
} from '../../../src/auth/builtin/first-user.ts'
import { decodeUser, encodeUser, type User } from '../../../src/auth/builtin/records.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { silentLogger as log } from '../../../src/base/logging.ts'
import { systemClock as clock } from '../../../src/base/time/clock.ts'
import { entryOf } from '../../../src/features/audit/entries.ts'
import { BackupExport } from '../../../src/features/backup/export.ts'
import { decodeRecords, encodeRecords } from '../../../src/features/backup/format/index.ts'
import { restoreBatch } from '../../../src/features/backup/restore/restore.ts'
import { FIRST_USER_KIND, FirstUserFile } from '../../../src/features/config/agreed/first-user-file.ts'
import { storedValues } from '../../../src/features/config/agreed/in-force.ts'
import { MetaSettings } from '../../../src/kv/controller/meta-settings.ts'
import { sectionOf } from '../../../src/kv/files/records.ts'
import { StoredTenantIndex } from '../../../src/runtime/settings/stored-index.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { until } from '../../support/wait.ts'
import { FakeCluster } from '../connectors/manager/cluster.ts'
import { metadataCluster } from '../features/backup/metadata-cluster.ts'

const KEY = { table: 'users', tenant: 'default', name: 'admin' } as const
const WAIT_MS = 30_000
const fileWith = async (password: string) => ({
  name: 'admin',
  passwordHash: await hashPasswordForMosquitto(password, 101),
})
const [OLD, NEW, OTHER] = [await fileWith('old'), await fileWith('new'), await fileWith('other')]
const NONE = { name: null, passwordHash: null }

function setUp(closed: string[] = []) {
  const [cluster, records] = [new FakeCluster(closed), new MemoryRecords()]
  const nodes = new Map<string, FirstUserFile>()
  const start = async (self: string, options: FirstUserOptions) => {
    nodes.get(self)?.stop()
    const creator = new FirstUser(options, records, clock, log)
    await creator.start(WAIT_MS)
    creator.stop()
    const meta = new MetaSettings(cluster, clock)
    const file = new FirstUserFile({ records, meta, local: cluster.local, self, clock, log })
    onTestFinished(() => file.stop())
    nodes.set(self, file)
    await file.apply(options, WAIT_MS)
    return file
  }
  const user = () => records.get(KEY) && decodeUser(records.get(KEY)!)
  const change = (fields: Partial<User>) => records.write([encodeUser({ ...user()!, ...fields })])
  return { cluster, records, start, user, change, remove: () => records.write([{ ...KEY, value: null }]) }
}

test('an edit sets the password once, and neither an old file nor the same edit elsewhere undoes a command', async () => {
  const { cluster, start, user, change } = setUp()
  for (const node of 'ab') await start(node, OLD)
  await change({ roles: ['reader'], disabled: true })
  await start('a', NEW)
  for (const node of ['b', 'rebuilt', 'rebuilt']) await start(node, OLD)
  expect(user()).toMatchObject({ ...NEW, roles: ['reader'], disabled: true })
  await start('without', NONE)
  const shown = () =>
    storedValues(
      { state: cluster.state, settings: null!, nameOf: String },
      new StoredTenantIndex({ watch: () => () => {} }),
    ).stored
  expect(shown()).toMatchObject([
    { key: 'plugins.authBuiltin.firstUser.passwordHash', value: '', origin: 'a', differing: ['b', 'rebuilt'] },
  ])
  await change(OTHER)
  for (const node of ['b', 'rebuilt', 'a']) await start(node, NEW)
  expect([user(), shown()]).toMatchObject([OTHER, []])
})

test('no edit brings a deleted user back', async () => {
  const { cluster, records, start, user, remove } = setUp()
  await start('a', OLD)
  await remove()
  await start('invited', OTHER)
  await start('a', { ...OLD, backendRole: 'backend' })
  expect([user(), records.get({ table: 'roles', tenant: 'default', name: 'backend' })]).toEqual([
    null,
    expect.anything(),
  ])
  cluster.state.settings.delete(sectionOf(FIRST_USER_KIND))
  const node = await start('a', OLD)
  await node.apply(NEW, WAIT_MS)
  expect([user(), node.warnings(OLD)]).toEqual([null, [expect.stringContaining('stays deleted')]])
  await node.apply({ ...OTHER, name: 'root' }, WAIT_MS)
  expect(node.warnings(NEW)).toEqual([expect.stringContaining('does not delete the user "admin"')])
  await start('a', NEW)
  await start('a', NONE)
  expect([user(), records.count('users')]).toEqual([null, 1])
})

test('an upgrade changes nothing, but a reload is an edit until the cluster has formed', async () => {
  const { cluster, start, user, change } = setUp(['stored-settings'])
  await (await start('a', OLD)).apply(NEW, WAIT_MS)
  expect([user(), cluster.state.settings.size]).toMatchObject([NEW, 0])
  await change(OTHER)
  cluster.state.gates.add('stored-settings')
  await start('b', OLD)
  await start('a', NEW)
  expect(user()).toMatchObject(OTHER)
})

test('a user that a reload adds waits for a quorum, and then stays deleted', async () => {
  const { cluster, start, user, remove } = setUp()
  const node = await start('a', NONE)
  cluster.hasMetaQuorum = false
  await node.apply(NEW, 0)
  expect(node.warnings(NONE)).toEqual([expect.stringContaining('needs a quorum')])
  cluster.hasMetaQuorum = true
  await until(() => expect(node.warnings(NONE)).toEqual([]))
  expect(user()).toMatchObject(NEW)
  await remove()
  await start('a', NEW)
  expect(user()).toBeNull()
})

/** Leaves the records as a release without marks wrote them: the marker has the version of the first user. */
async function asEarlierRelease(records: MemoryRecords): Promise<void> {
  const marks = records.scan({ table: 'markers', prefix: 'first-user/', tenant: '', limit: 10 }).records
  await records.write([
    ...marks.map((mark) => ({ ...mark, value: null })),
    { ...FIRST_USER_MARKER, value: Buffer.from('{}') },
    { ...KEY, value: records.get(KEY)!.value },
  ])
}

test.each([false, true])('a block that returns undoes no command (earlier release: %s)', async (isEarlier) => {
  const { records, start, user, change, remove } = setUp()
  const reported: string[] = []
  const report = ({ key, action, isApplied }: FirstUserChange) => reported.push(`${action} ${key.name} ${isApplied}`)
  const file = { ...OLD, backendRole: 'backend', report }
  const node = await start('a', file)
  if (isEarlier) await asEarlierRelease(records)
  const revert = async () => {
    await node.apply(NONE, WAIT_MS)
    await node.apply(file, WAIT_MS)
  }
  await change(OTHER)
  await revert()
  expect([user(), node.warnings(NONE)]).toMatchObject([OTHER, [expect.stringContaining('keeps the password')]])
  await node.apply({ ...file, ...NEW }, WAIT_MS)
  expect(user()).toMatchObject(OTHER)
  await remove()
  await records.write([{ table: 'roles', tenant: 'default', name: 'backend', value: null }])
  await revert()
  expect([user(), records.get({ table: 'roles', tenant: 'default', name: 'backend' })]).toEqual([null, null])
  expect(reported).toEqual([
    ...['create backend true', 'create admin true'],
    ...['set password admin false', 'set password admin false'],
    ...['create backend false', 'create admin false'],
  ])
})

test.each([false, true])(
  'the password stays that of the file while commands change other fields (earlier release: %s)',
  async (isEarlier) => {
    const { records, start, user, change } = setUp()
    await start('a', OLD)
    if (isEarlier) await asEarlierRelease(records)
    await change({ roles: ['reader'] })
    for (const file of [NEW, NONE, OTHER]) await start('a', file)
    expect(user()).toMatchObject({ ...OTHER, roles: ['reader'] })
  },
)

test('a user that was deleted under an earlier release returns neither with its block nor with its name', async () => {
  for (const between of [NONE, { ...OTHER, name: 'root' }]) {
    const { records, start, user, remove } = setUp()
    await start('a', OLD)
    await asEarlierRelease(records)
    await remove()
    const call = { caller: null, address: '', protocol: 'http', tenant: 'default', outcome: 'ok', error: null } as const
    const entry = entryOf(
      { ...call, operation: 'DELETE /tenants/:tenant/users/:name', target: { name: 'admin' } },
      0,
      'a',
    )
    if (between !== NONE)
      await records.append([{ table: 'audit', tenant: '', value: Buffer.from(JSON.stringify(entry)) }], 10)
    await start('a', between)
    await start('a', OLD)
    expect([user(), records.count('users')]).toEqual([null, between === NONE ? 0 : 1])
  }
})

/** Backs up the users and roles. A backup of 0.6.0 does not say where a password came from. */
async function backUp(records: MemoryRecords, firstUser: FirstUserOptions, isEarlier = false): Promise<Uint8Array> {
  const parts = { ...metadataCluster().parts, records, firstUser }
  const { block } = await new BackupExport(parts).page({ tenant: null, withSecrets: true }, null)
  const rows = decodeRecords(parts.format, block).filter((each) => each.type === 'row')
  if (isEarlier) for (const row of rows) delete row.hasPasswordOfFile
  return encodeRecords(parts.format, rows)
}

function restore(records: MemoryRecords, block: Uint8Array): Promise<unknown> {
  const options = { replace: true, dryRun: false, startConnectors: false, continued: false, unfinished: false }
  return restoreBatch({ ...metadataCluster().parts, records }, block, { backup: 'b', ...options })
}

test.each([
  ['the same cluster', false],
  ['the same cluster', true],
  ['a new cluster', false],
  ['a new cluster', true],
])('the file still sets the password after a restore into %s (earlier release: %s)', async (where, isEarlier) => {
  const source = setUp()
  await source.start('a', OLD)
  const backup = await backUp(source.records, OLD, isEarlier)
  const { records, start, user } = where === 'a new cluster' ? setUp() : source
  const node = await start('a', NEW)
  await restore(records, backup)
  expect(user()).toMatchObject(OLD)
  await node.apply(OTHER, WAIT_MS)
  expect([user(), node.warnings(NEW)]).toMatchObject([OTHER, []])
})

test.each([false, true])('the password of a command outlasts a restore (upgraded cluster: %s)', async (isUpgraded) => {
  const source = setUp()
  await source.start('a', OLD)
  if (isUpgraded) await asEarlierRelease(source.records)
  await source.change(OTHER)
  const { records, start, user } = setUp()
  await start('a', OLD)
  await restore(records, await backUp(source.records, OLD))
  for (const file of [NEW, NONE, OLD]) await start('a', file)
  expect(user()).toMatchObject(OTHER)
})

test("a block that returns does not replace a password from an earlier release's backup", async () => {
  const source = setUp()
  await source.start('a', OLD)
  await source.change(OTHER)
  const { records, start, user } = setUp()
  await start('a', OLD)
  await restore(records, await backUp(source.records, OLD, true))
  for (const file of [NONE, OLD]) await start('a', file)
  expect(user()).toMatchObject(OTHER)
})
