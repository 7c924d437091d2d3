import { expect, test } from 'vitest'
import { forBackup, restorePresence } from '../../../src/admin/backup/presence.ts'
import { type RestoreOptions, RestoreReport } from '../../../src/admin/backup/restore/report.ts'
import type { Clock } from '../../../src/base/clock.ts'
import { encodePresence, formerPresenceTopic, presenceStateOf } from '../../../src/base/presence.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import type { RetainRestorer } from '../../../src/retain/index.ts'
import { message, START_MS, TENANT } from '../../retain/harness.ts'

const clock = { now: () => START_MS } as Clock
const version = (START_MS - 1_000) * 1024
const payload = encodePresence({ clientId: 'a\n', online: true, version, timeMs: START_MS - 1_000, user: '' })
const former = message(formerPresenceTopic('a\n'), payload, { timestamp: version })

test('a backup stores a state with a control character in its topic on the encoded one', () => {
  const stored = forBackup(former, clock)
  expect([stored.topic, presenceStateOf(stored)?.online]).toEqual(['$presence/a%0A', false])
})

test('a restore moves such a state from an older backup to the encoded topic', async () => {
  const topics: string[] = []
  const restore: RetainRestorer['restore'] = async (states) => {
    topics.push(...states.map((state) => state.message.topic))
    return states.map(() => 'restored')
  }
  const settings = { presence: true, presenceRetentionSeconds: 60 } as TenantSettings
  const parts = { retain: { restore } as RetainRestorer, settings: { of: () => settings }, clock }
  const records = [{ type: 'retained', tenant: TENANT, message: former }] as const
  expect(await restorePresence(parts, records, { dryRun: false } as RestoreOptions, new RestoreReport())).toEqual([])
  expect(topics).toEqual(['$presence/a%0A'])
})
