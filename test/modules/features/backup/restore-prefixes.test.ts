/** A backup from before `$delayed/` and `$stream/` had a meaning may use them as ordinary prefixes. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { type BackupRecord, encodeRecords } from '../../../../src/features/backup/format/index.ts'
import type { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import type { SettingList } from '../../../../src/features/tenant/settings-admin.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { FORMAT, MESSAGE, RECORDS } from './sample.ts'

let broker: Broker
beforeAll(async () => {
  broker = await startBroker({ store: { engine: 'memory' }, log: { level: 'error' } })
  await repeatIfAllowed(() => restore([]))
})
afterAll(() => broker.stop())

async function api<Result>(path: string, init?: RequestInit): Promise<Result> {
  const response = await fetch(`${broker.addresses.api}/api/v1${path}`, init)
  expect(response.ok, await response.clone().text()).toBe(true)
  return (await response.json()) as Result
}

const restore = (records: BackupRecord[], query = '') =>
  api<RestoreReport>(`/restore/old${query}`, { method: 'POST', body: encodeRecords(FORMAT, records) as BodyInit })

async function featuresOf(tenant: string): Promise<unknown[]> {
  const { settings } = await api<SettingList>(`/tenants/${tenant}/settings`)
  return ['delayedPublish', 'streamReplay'].map((name) => settings.find((each) => each.name === name)!.value)
}

const sample = (type: BackupRecord['type'], fields: object) =>
  ({ ...RECORDS.find((each) => each.type === type)!, ...fields }) as BackupRecord
const settings = (name: string, json: string) => sample('setting', { name, value: Buffer.from(json) })
const retained = (tenant: string, topic: string) => sample('retained', { tenant, message: { ...MESSAGE, topic } })
const session = (tenant: string, filter: string) => [
  sample('session', { tenant }),
  sample('subscription', { tenant, filter }),
]

test('a restore turns off the features whose prefixes the backup uses, and can be repeated', async () => {
  const records = [settings('a', '{"maximumQos":1}'), ...session('a', '$stream/cam1'), retained('a', '$delayed/orders')]
  expect((await restore(records, '?dryRun=true')).warnings).toHaveLength(2)
  expect(await featuresOf('a')).toEqual([true, true])
  expect((await restore(records)).warnings).toEqual([
    'Tenant a has subscriptions or retained messages under $delayed/, so its setting "delayedPublish" was turned off',
    'Tenant a has subscriptions or retained messages under $stream/, so its setting "streamReplay" was turned off',
  ])
  expect(await featuresOf('a')).toEqual([false, false])
  expect(await restore(records)).toMatchObject({ conflicts: 0, warnings: [] })
})

test('other topics and an explicit setting turn nothing off', async () => {
  await restore([settings('b', '{"delayedPublish":true}'), ...session('b', '$delayed/#'), retained('b', '$streams/a')])
  expect(await featuresOf('b')).toEqual([true, true])
})

test('a tenant that has streams keeps their replay', async () => {
  const body = JSON.stringify({ name: 's', filters: ['t'] })
  await api('/tenants/c/streams', { method: 'POST', body, headers: { 'content-type': 'application/json' } })
  expect((await restore([retained('c', '$stream/cam1')])).warnings).toEqual([expect.stringContaining('stays on')])
  expect(await featuresOf('c')).toEqual([true, true])
})
