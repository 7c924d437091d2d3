import { expect, test } from 'vitest'
import { type RestoreOptions, RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import type { RestoreParts } from '../../../../src/features/backup/stage.ts'
import type { MetaCommand, MetaQuery } from '../../../../src/kv/meta/index.ts'
import { host, LocalMeta } from '../../kv/meta/harness.ts'
import { FORMAT } from './sample.ts'

const STAGE = FORMAT.stages.find(({ name }) => name === 'settings')!

function cluster(...features: string[]) {
  const meta = new LocalMeta().found('n1')
  meta.one({ type: 'register', host: host('n1'), incarnation: 2, features })
  const metaRanges = {
    mutate: async (_key: Uint8Array, command: MetaCommand) => meta.one(command),
    query: async (_key: Uint8Array, query: MetaQuery) => meta.query(query),
  }
  const parts = { format: FORMAT, meta: meta.observer, metaRanges } as unknown as RestoreParts
  return async (json: string) => {
    const report = new RestoreReport(FORMAT)
    const record = { type: 'setting', section: 'tenants', name: 'acme', value: Buffer.from(json) } as const
    await STAGE.restore!({ parts, records: [record], options: {} as RestoreOptions, report }, {})
    const stored = meta.observer.state.setting('tenants', 'acme')
    return { stored: stored && Buffer.from(stored.value).toString(), report }
  }
}

test('a setting whose gate is open is restored', async () => {
  const { stored, report } = await cluster('unlimited-queues')('{"queueBytesMax":0,"maximumQos":1}')
  expect(stored).toBe('{"queueBytesMax":0,"maximumQos":1}')
  expect(report.warnings).toEqual([])
})

test('settings with a closed gate or of a newer version are skipped by name, and the restore can be repeated', async () => {
  const restore = cluster()
  const json = '{"queueBytesMax":0,"maximumQos":1,"moon":1}'
  const { stored, report } = await restore(json)
  expect(stored).toBe('{"maximumQos":1}')
  expect(report.warnings).toEqual([
    'Skipped "moon" in the settings of tenant "acme": this version does not know it',
    'Skipped "queueBytesMax" in the settings of tenant "acme": the feature gate "unlimited-queues" is closed; set it after `flockmq gates release`',
  ])
  expect((await restore(json)).report.counts.present.setting).toBe(1)
})

test('presenceClientIds is stored as a list of texts', async () => {
  const json = '{"presence":true,"presenceClientIds":["meter-*","pump"]}'
  expect((await cluster()(json)).stored).toBe(json)
})

test('a record without any storable setting is skipped', async () => {
  const { stored, report } = await cluster()('{"queueBytesMax":0}')
  expect([stored, report.counts.skipped.setting, report.conflicts]).toEqual([null, 1, 0])
})

test.each(['{"maximumQos":7}', '[1]', 'null', '{'])('the damaged record %s is refused', async (json) => {
  await expect(cluster()(json)).rejects.toThrow(/Cannot restore the settings of tenant "acme"/)
})
