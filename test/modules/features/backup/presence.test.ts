import { expect, test } from 'vitest'
import type { Clock } from '../../../../src/base/time/clock.ts'
import { encodePresence, formerPresenceTopic, presenceStateOf } from '../../../../src/domain/presence.ts'
import type { RetainedRecord } from '../../../../src/features/backup/format/index.ts'
import { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import type { RestoreStep } from '../../../../src/features/backup/stage.ts'
import { PRESENCE_BACKUP } from '../../../../src/features/presence/backup.ts'
import type { TenantSettings } from '../../../../src/plugin/index.ts'
import type { RetainRestorer } from '../../../../src/retain/index.ts'
import { message, START_MS, TENANT } from '../../retain/harness.ts'
import { FORMAT } from './sample.ts'

const clock = { now: () => START_MS } as Clock
const version = (START_MS - 1_000) * 1024
const payload = encodePresence({ clientId: 'a\n', online: true, version, timeMs: START_MS - 1_000, user: '' })
const former = message(formerPresenceTopic('a\n'), payload, { timestamp: version })
const record: RetainedRecord = { type: 'retained', tenant: TENANT, message: former }

test('a backup stores a state with a control character in its topic on the encoded one', () => {
  const stored = (PRESENCE_BACKUP.onExport!(record, clock) as RetainedRecord).message
  expect([stored.topic, presenceStateOf(stored)?.online]).toEqual(['$presence/a%0A', false])
})

test.each([
  ['moves such a state from an older backup to the encoded topic', [], ['$presence/a%0A']],
  ['keeps the state of a client that presenceClientIds includes', ['a*'], ['$presence/a%0A']],
  ['skips the state of a client that presenceClientIds excludes', ['b*'], []],
])('a restore %s', async (_name, presenceClientIds: readonly string[], expected) => {
  const topics: string[] = []
  const restore: RetainRestorer['restore'] = async (states) => {
    topics.push(...states.map((state) => state.message.topic))
    return states.map(() => 'restored')
  }
  const settings = { presence: true, presenceRetentionSeconds: 60, presenceClientIds } as TenantSettings
  const parts = { retain: { restore } as RetainRestorer, settings: { of: () => settings }, clock }
  const step = { parts, records: [record], options: { dryRun: false }, report: new RestoreReport(FORMAT) }
  expect(await PRESENCE_BACKUP.passOn!(step as unknown as RestoreStep, {})).toEqual([])
  expect(topics).toEqual(expected)
})
