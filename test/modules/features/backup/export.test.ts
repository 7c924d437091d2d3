/** Paging through settings and rows. The sessions and retained messages are covered by cluster.test.ts. */

import { expect, test } from 'vitest'
import { ALL_GATES, NOT_FORMED } from '../../../../src/cluster/feature-gates.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import { BackupExport } from '../../../../src/features/backup/export.ts'
import { type BackupRecord, decodeRecords } from '../../../../src/features/backup/format/index.ts'
import { CATCH_UP_MS_MAX } from '../../../../src/kv/controller/meta-settings.ts'
import { MetaState } from '../../../../src/kv/meta/state.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { TestClock } from '../../inbox/harness.ts'
import { DELAYED, FORMAT } from './sample.ts'

function createCluster(id = 'one') {
  const state = new MetaState()
  state.cluster = { id, name: id, founder: 'n1' as NodeId, foundedMs: 0 }
  for (const gate of ALL_GATES) state.gates.add(gate)
  const leader = { revision: 0 }
  const clock = new TestClock()
  const records = new MemoryRecords()
  const pages = new BackupExport({
    format: FORMAT,
    meta: { state, watch: () => () => {} },
    metaRanges: {
      query: async () => ({ type: 'same', revision: leader.revision }),
      mutate: () => expect.unreachable(),
    },
    records,
    clock,
    exporters: {
      inbox: { page: async () => ({ inboxes: [], next: null }) },
      retain: { page: async () => ({ messages: [], next: null }) },
    },
    features: {
      delayed: { exportPage: async () => ({ messages: [DELAYED], next: null }) },
      streams: { catalog: { get: () => undefined, after: () => undefined } },
    },
  })
  const set = (section: string, name: string) => {
    state.apply({ type: 'setting', setting: { section, name, value: Buffer.alloc(60_000), version: 1 } })
  }
  return { state, leader, clock, records, pages, set }
}

const WHOLE = { tenant: null, withSecrets: true }
const TENANTS = Array.from({ length: 40 }, (_, at) => `t${10 + at}`)

async function readAll(pages: BackupExport, tenant: string | null): Promise<BackupRecord[]> {
  const records: BackupRecord[] = []
  let next: string | null = null
  do {
    const page = await pages.page({ ...WHOLE, tenant: tenant as TenantId | null }, next)
    records.push(...decodeRecords(FORMAT, page.block))
    next = page.next
  } while (next !== null)
  return records
}

const namesOf = (records: readonly BackupRecord[]) =>
  records.filter(({ type }) => type !== 'delayed').map((record) => 'name' in record && record.name)

test('delayed messages are read', async () => {
  expect(await readAll(createCluster().pages, null)).toEqual([DELAYED])
})

test('settings and rows that span pages are exported once, without internal settings and the audit log', async () => {
  const { pages, records, set } = createCluster()
  for (const tenant of TENANTS.toReversed()) set('tenants', tenant)
  set('connectors-deleted', 'tombstone')
  const value = Buffer.from('{}')
  const users = Array.from({ length: 2_100 }, (_, at) => `user-${1_000 + at}`)
  for (let at = 0; at < users.length; at += 100) {
    await records.write(users.slice(at, at + 100).map((name) => ({ table: 'users', tenant: 't10', name, value })))
  }
  await records.write([
    { table: 'roles', tenant: 't11', name: 'role', value },
    { table: 'tokens', tenant: '', name: 'token', value },
    { table: 'bans', tenant: 't10', name: 'ban', value },
    { table: 'audit', tenant: 't10', name: 'entry', value },
  ])
  expect(namesOf(await readAll(pages, null))).toEqual([...TENANTS, 'role', ...users, 'token', 'ban'])
  expect(namesOf(await readAll(pages, 't10'))).toEqual(['t10', ...users, 'ban'])
})

test("a tenant's cursors do not name another tenant's connector", async () => {
  const { state, pages } = createCluster()
  const add = (tenant: string, name: string, bytes: number) => {
    const definition = { type: 'http', tenant, url: 'http://127.0.0.1/', out: [{ filter: 'x'.repeat(bytes) }] }
    const value = Buffer.from(JSON.stringify({ id: name, name, version: 1, declaredBy: [], definition }))
    state.apply({ type: 'setting', setting: { section: 'connectors', name: `${tenant}/${name}`, value, version: 1 } })
  }
  add('other', 'private', 1)
  // With one of these counts, the tenant's last connector fills the first page.
  const positions: string[] = []
  for (let count = 0; count < 20; count++) {
    add('acme', `c${count}`, 60_000)
    const { next } = await pages.page({ tenant: 'acme' as TenantId, withSecrets: true }, null)
    if (next !== null) positions.push(Buffer.from(next, 'base64url').toString())
  }
  expect(positions.length).toBeGreaterThan(0)
  expect(positions.join()).not.toContain('private')
})

test('a backup waits for the cluster to form, and is then refused', async () => {
  const { pages, state, clock } = createCluster()
  state.gates.clear()
  const refused = expect(pages.page(WHOLE, null)).rejects.toThrow(NOT_FORMED)
  clock.advance(CATCH_UP_MS_MAX)
  await refused
})

test('a backup cannot be continued in another cluster', async () => {
  const { pages, set } = createCluster()
  for (const tenant of TENANTS) set('tenants', tenant)
  const { next } = await pages.page(WHOLE, null)
  await expect(createCluster('two').pages.page(WHOLE, next)).rejects.toThrow('begun in another cluster')
})

test('a node with outdated metadata serves no page', async () => {
  const { pages, leader, clock } = createCluster()
  leader.revision = 1
  const page = pages.page(WHOLE, null)
  await new Promise(setImmediate)
  clock.advance(2_000)
  await expect(page).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})
