import { expect, test } from 'vitest'
import { timeOfNumber, timeOfText } from '../../../../src/connectors/postgres/device-time.ts'

test.each([
  '2025-12-25T09:20:00Z',
  '2025-12-25t09:20z',
  ' 2025-12-25 10:20:00+01 ',
  '2025-12-25T14:50:00+0530',
  '2025-12-25T04:20:00-05:00',
  '2025-12-25 09:20',
  '2025/12/25 9:20:00 UTC',
  '20251225T092000Z',
  '20251225T1020+01',
  '20251225 09:20:00',
  '20251225092000',
  '1766654400',
  '1766654400000',
  '25.12.2025 09:20',
  '12/25/2025, 9:20:00',
  '2025/12/25 10:20 Europe/Berlin',
  'Thu, 25 Dec 2025 10:20:00 CET',
  '25/Dec/2025:10:20:00 +0100',
  'Thu Dec 25 17:20:00 2025 PHT',
  '20251225_182000 Japan',
  '25-Dec-2025 10:20 CET',
  'Thu, 25 Dec 2025 09:20:00 GMT',
  'Thu Dec 25 09:20:00 2025',
  '2025-12-25T18:20+09:00[Asia/Tokyo]',
  '2025-12-25 10:20:00 Europe/Berlin',
  '2025-12-25 04:20:00 America/New_York',
])('%j is 09:20 UTC on 25 December 2025', (text) => {
  expect(new Date(timeOfText(text, 'timestamptz', 'UTC'))).toEqual(new Date('2025-12-25T09:20:00Z'))
})

test.each([
  ['2025-12-01 09:20:00,123456+01:00', 'timestamp', '2025-12-01T08:20:00.123456Z'],
  ['2025-12-01 09:20', 'timestamp', '2025-12-01T09:20:00Z'],
  ['0001-01-01', 'timestamp', '0001-01-01T00:00:00Z'],
  ['20251201', 'date', '2025-12-01'],
  ['05.05.2025', 'date', '2025-05-05'],
  ['2025-12-01T00:20+09:00', 'date', '2025-12-01'],
  ['2025-12-01+09:00', 'date', '2025-12-01'],
  ['-infinity', 'date', '-infinity'],
  ['0:05', 'time', '00:05:00'],
  ['092000', 'time', '09:20:00'],
  ['09:20-03:30', 'timetz', '09:20:00-03:30'],
] as const)('%j in a %s column is %s', (text, type, expected) => {
  expect(timeOfText(text, type, null)).toBe(expected)
})

test.each([
  ['01.12.2025 09:20', 'the day or the month'],
  ['1/12/2025', 'the day or the month'],
  ['25.12.25 09:20', 'two digits'],
  ['25/12/01,09:20:00+04', 'two digits'],
  ['1 Dec 25', 'two digits'],
  ['251201', 'a date or a Unix time'],
  ['251201092000', 'a date or a Unix time'],
  ['now', 'a word'],
  ['Epoch', 'a word'],
  ['today 09:20', 'a word'],
  ['2025-12-01 09:20 IST', 'ambiguous time zone'],
  ['2025-10-26 02:30 Europe/Berlin', 'daylight saving'],
  ['2025-03-30 02:30 Europe/Berlin', 'daylight saving'],
  ['2025-02-30 09:20Z', 'does not exist'],
  ['2025-12-01 09:61Z', 'does not exist'],
  ['09:20Z', 'has no date'],
  ['2025-12-01 24:00', 'does not exist'],
  ['2025-12-01 09:20 CET-1', 'unknown or ambiguous time zone'],
  ['2025-12-01 09:20 GMT+1', 'unknown or ambiguous time zone'],
  ['2025.335', 'a date or a Unix time'],
  ['Dec 1 2025 0920', 'known form'],
  ['2016-12-31 23:59:60', 'known form'],
  ['J2461011', 'known form'],
  ['0044-03-15 12:00:00+00 BC', 'known form'],
  ['12/25/2025, 9:20:00 AM', 'known form'],
  ['December 25, 2025 6:20 pm JST', 'known form'],
  ['Thu Dec 25 04:20:00 EST 2025', 'known form'],
  ['Thu Dec 25 2025 18:20:00 GMT+0900 (Japan Standard Time)', 'known form'],
  ['2025-12-25 18:20:00 +0900 JST', 'known form'],
  ['', 'known form'],
])('%j is refused', (text, cause) => {
  expect(() => timeOfText(text, 'timestamptz', null)).toThrow(cause)
})

test('a number that spells a date or a time of day is no Unix time', () => {
  expect(() => timeOfNumber('20251201092000', 'timestamptz')).toThrow('ambiguous')
  expect(() => timeOfNumber('920', 'time')).toThrow('ambiguous')
})

test("a time without a zone is in the session's time zone, which PostgreSQL applies if the broker does not know it", () => {
  expect(timeOfText('2025-12-01 09:20', 'timestamptz', '+01:00')).toBe('2025-12-01T08:20:00Z')
  expect(timeOfText('25.12.2025 09:20:01.5', 'timestamptz', null)).toBe('2025-12-25 09:20:01.5')
  expect(timeOfText('2025-12-01', 'timestamptz', null)).toBe('2025-12-01 00:00:00')
  expect(timeOfText('21:20', 'timetz', null)).toBe('21:20:00')
})
