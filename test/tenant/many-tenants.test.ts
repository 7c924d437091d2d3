/** Timers and single requests do the same work however many tenants there are. */
import { expect, test, vi } from 'vitest'
import { TENANTS_KIND } from '../../src/admin/tenants/file-fields.ts'
import type { TenantId } from '../../src/base/ids.ts'
import { silentLogger } from '../../src/base/logging.ts'
import type { FileRecord } from '../../src/kv/files/decide.ts'
import { encodeFileRecord, sectionOf } from '../../src/kv/files/records.ts'
import { storedValues } from '../../src/node/settings/in-force.ts'
import { StoredTenantIndex } from '../../src/node/settings/stored-index.ts'
import { SettingsSource } from '../../src/tenant/index.ts'
import { LocalMeta } from '../kv/meta/harness.ts'

const namesOf = (length: number) => Array.from({ length }, (_, i) => `t${String(i).padStart(4, '0')}` as TenantId)
const newSettings = (configured = {}) => new SettingsSource({ configured, plugin: null, logger: silentLogger })

function store(meta: LocalMeta, section: string, names: readonly string[], value: Uint8Array | null): void {
  const changes = names.map((name) => ({ section, name, value, expected: null }))
  while (changes.length > 0) meta.one({ type: 'set', changes: changes.splice(0, 100) })
}

/** Runs `work` with few and with many tenants. It returns the number of steps that it has counted. */
async function expectSameWork(work: (tenants: TenantId[]) => number | Promise<number>): Promise<void> {
  const steps = await work(namesOf(300))
  expect(steps).toBeGreaterThan(0)
  expect(await work(namesOf(900))).toBe(steps)
}

test('the status finds waiting and differing values of a file without reading all its tenants', () =>
  expectSameWork((tenants) => {
    const meta = new LocalMeta().found()
    const index = new StoredTenantIndex(meta.observer)
    const [section, value, lower] = [sectionOf(TENANTS_KIND), { retainTopicsMax: 9 }, { retainTopicsMax: 1 }]
    const put = (names: string[], record: Partial<FileRecord> = {}) => {
      const agreed = { value, origins: {}, files: { a: value, b: value }, waiting: {} }
      store(meta, section, names, encodeFileRecord({ ...agreed, ...record }))
    }
    put([...tenants, 'w', 'x', 'y', 'z', 'default'])
    store(meta, section, ['w'], null)
    put(['x'], { files: { a: value } })
    put(['y'], { files: { a: value, b: lower } })
    put(['z'], { files: { a: value, b: lower }, waiting: { b: { retainTopicsMax: ['a'] } } })
    const { state } = meta.observer
    const reads = vi.spyOn(state, 'setting')
    const { stored, storedCount } = storedValues({ state, settings: newSettings(), nameOf: String }, index)
    expect(storedCount).toBe(tenants.length + 4)
    expect(stored.map(({ key }) => key.split('.')[1])).toEqual(['z', 'x', 'y', 'default', ...tenants.slice(0, 96)])
    return reads.mock.calls.length
  }))

test('a change for all tenants resolves the layers again only for those with limits that groups inherit', () =>
  expectSameWork((tenants) => {
    const settings = newSettings()
    settings.setStored('default', { settings: { queueBytesMax: 9_000 }, forGroups: { queueBytesMax: 8_000 } })
    for (const [i, tenant] of tenants.entries()) {
      settings.set(tenant, [{ queueMessagesMax: 7 }, { groupQueueBytesMax: 5_000 }][i] ?? { connectionsMax: i })
      settings.of(tenant)
    }
    const resolve = vi.spyOn(settings, 'resolve')
    settings.set(null, { queueMessagesMax: 50, connectionsMax: 1 })
    const steps = resolve.mock.calls.length
    for (const tenant of tenants.slice(0, 3))
      expect(settings.of(tenant)).toEqual(settings.resolve(tenant, settings.layers(tenant)))
    return steps
  }))
