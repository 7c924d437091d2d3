import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { TenantId } from '../../../src/model/ids.ts'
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
  const tenant = { ...defaultSettings(), userLimitsCapped: true, publishesPerSecondMax: 10 }
  const limits = { queueBytesMax: GIB, queueMessagesMax: 3, publishesPerSecondMax: 0 }
  expect(withUserLimits(tenant, limits)).toEqual({ ...tenant, queueMessagesMax: 3 })
})

test('only the new drop policy needs a feature gate', () => {
  expect(['newest', 'refuse'].map((value) => gateOfSetting('queueDropPolicy', value))).toEqual([null, 'queue-limits'])
})

describe("a group's limits", () => {
  test.each<[ConfiguredSettings, unknown[]]>([
    [{}, [1_000_000, GIB, 'oldest']],
    [{ acme: { queueMessagesMax: 10_000 } }, [10_000, GIB, 'oldest']],
    [{ default: { queueBytesMax: 70_000 }, acme: { queueDropPolicy: 'refuse' } }, [1_000_000, 70_000, 'refuse']],
    [{ default: { queueMessagesMax: 5 }, acme: { queueMessagesMax: 6 } }, [6, GIB, 'oldest']],
    [{ default: { groupQueueMessagesMax: 7 }, acme: { queueMessagesMax: 6 } }, [7, GIB, 'oldest']],
  ])('with %j are %j', (configured, expected) => {
    const settings = new SettingsSource({ configured, plugin: null, logger: silentLogger }).of('acme' as TenantId)
    expect([settings.groupQueueMessagesMax, settings.groupQueueBytesMax, settings.groupQueueDropPolicy]).toEqual(
      expected,
    )
  })
})
