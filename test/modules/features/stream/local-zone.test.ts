import { afterEach, expect, test, vi } from 'vitest'
import { parseTimeZone } from '../../../../src/base/time/time-zone.ts'
import { zoneOf } from '../../../../src/features/stream/cli/selection.ts'
import { zoneAdvice } from '../../../../src/features/stream/cli/times.ts'

const BERLIN = 'CET-1CEST,M3.5.0,M10.5.0/3'

afterEach(() => void vi.unstubAllEnvs())

/** Returns the offsets in January and July, in hours, as the node reads the name that the command sends. */
function offsetsWith(variable: string): number[] {
  vi.stubEnv('TZ', variable)
  const zone = parseTimeZone(zoneOf({ timeZone: 'local' })!.name)
  return [0, 6].map((month) => zone.offsetAt(Date.UTC(2025, month)) / 3_600_000)
}

test.each([
  [':Europe/Berlin', 1, 2],
  ['CET', 1, 2],
  ['EST', -5, -5],
  ['EST5EDT', -5, -4],
  ['PRC', 8, 8],
  ['JST-9', 9, 9],
  ['IST-5:30', 5.5, 5.5],
  ['<+03>-3', 3, 3],
  ['GMT+3', -3, -3],
  ['UTC0', 0, 0],
  ['', 0, 0],
])('TZ=%s has the offsets %d and %d', (variable, ...offsets) => {
  expect(offsetsWith(variable)).toEqual(offsets)
})

test.each([
  BERLIN,
  'CET-1CEST',
  'GMT0BST,M3.5.0/1,M10.5.0',
  'BST',
  'IST',
  'Europe/Berln',
  '+02:00',
  '/usr/share/zoneinfo/Poland',
])('TZ=%s is refused, and a time without a zone gets a warning', (variable) => {
  expect(() => offsetsWith(variable)).toThrow(`TZ=${variable} has no IANA name`)
  expect(zoneAdvice('2025-01-01')).toContain('is UTC')
})
