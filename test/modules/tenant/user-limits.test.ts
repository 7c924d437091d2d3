import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type ConfiguredSettings, defaultSettings, gateOfSetting, SettingsSource } from '../../../src/tenant/index.ts'
import { parseUserLimits, withUserLimits } from '../../../src/tenant/user-limits.ts'

const GIB = 1024 ** 3
const parse = (raw: unknown) => parseUserLimits(raw, (problem) => new Error(problem))

test.each([
  [[], 'must be an object'],
  [{ persistentSessionBytesMax: 0 }, 'unknown limit "persistentSessionBytesMax"'],
  [{ queueMessagesMax: 1.5 }, 'limit "queueMessagesMax" must be an integer'],
  [{ sendWindow: 65_536 }, 'limit "sendWindow" must be an integer'],
  [{ connectionsMax: 0 }, 'from 1 to'],
  [{ queueDropPolicy: 'block' }, 'refuse'],
])('the limits %j are refused', (raw, problem) => {
  expect(() => parse(raw)).toThrow(problem)
})

test('limits replace those of the tenant, but no quota, and equal ones share their settings', () => {
  const tenant = { ...defaultSettings(), connectionsMax: 5 }
  const given = { queueBytesMax: '1GiB', connectionsMax: 50, queueMessagesMax: null }
  const settings = withUserLimits(tenant, parse(given))
  expect(settings).toEqual({ ...tenant, queueBytesMax: GIB })
  expect(withUserLimits(tenant, parse(given))).toBe(settings)
})

test('with userLimitsCapped, a user can only lower a limit', () => {
  const tenant = { ...defaultSettings(), userLimitsCapped: true, publishesPerSecondMax: 10, queueBytesMax: 70_000 }
  const limits = { queueBytesMax: GIB, queueMessagesMax: 3, publishesPerSecondMax: 0 }
  expect(withUserLimits(tenant, limits)).toEqual({ ...tenant, queueMessagesMax: 3 })
  expect(withUserLimits(tenant, { queueBytesMax: 0 })).toEqual(tenant)
})

test.each([
  ['queueDropPolicy', 'newest', null],
  ['queueDropPolicy', 'refuse', null],
  ['queueDropPolicy', 'auto', 'unlimited-queues'],
  ['queueMessagesMax', 1, null],
  ['queueMessagesMax', 0, 'unlimited-queues'],
  ['groupQueueBytesMax', 0, 'unlimited-queues'],
] as const)('%s=%s needs the feature gate %s', (name, value, gate) => {
  expect(gateOfSetting(name, value)).toBe(gate)
})

test('a byte limit is 0 or at least 64 KiB', () => {
  expect(parse({ queueBytesMax: '0' })).toEqual({ queueBytesMax: 0 })
  expect(() => parse({ queueBytesMax: 1 })).toThrow('from 64KiB to 64GiB, or 0')
})

describe("a group's limits", () => {
  test.each<[ConfiguredSettings, unknown[]]>([
    [{}, [0, 0, 'auto']],
    [{ acme: { queueMessagesMax: 10_000 } }, [10_000, 0, 'auto']],
    [{ default: { queueBytesMax: 70_000 }, acme: { queueDropPolicy: 'refuse' } }, [0, 70_000, 'refuse']],
    [{ default: { queueMessagesMax: 5 }, acme: { queueMessagesMax: 6 } }, [6, 0, 'auto']],
    [{ default: { groupQueueMessagesMax: 7 }, acme: { queueMessagesMax: 6 } }, [7, 0, 'auto']],
  ])('with %j are %j', (configured, expected) => {
    const settings = new SettingsSource({ configured, plugin: null, logger: silentLogger }).of('acme' as TenantId)
    expect([settings.groupQueueMessagesMax, settings.groupQueueBytesMax, settings.groupQueueDropPolicy]).toEqual(
      expected,
    )
  })
})
