/** Compares the reading of devices' times with PostgreSQL's own parser. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { type TimeType, timeOfText } from '../../../../src/connectors/postgres/device-time.ts'
import { AMBIGUOUS_ABBREVIATIONS } from '../../../../src/connectors/postgres/zone-abbreviations.ts'
import { PostgresServer, skipsPostgres } from '../../../support/postgres.ts'

const DATES =
  `2025-12-01|2025/12/1|2025.12.01|2025_12_01|2025 12 01|20251201|2025.335|2025-335|J2461011|01/Dec/2025|1-DEC-2025|01Dec2025|2025-Dec-01
Dec 1 2025|Dec. 1, 2025|Monday, December 1, 2025|1. Sept 2025|1 August 2025|Weds 3 Dec 2025|12/25/2025|2025-12-01 AD`.split(
    /[|\n]/,
  )
const CLOCKS = [
  '09:20',
  '9:20:05',
  '09:20:05.123456',
  '9:20 PM',
  '12:20:05am',
  '092005',
  '0920',
  '092005.5',
  '24:00:00',
  '23:59:60',
]
const ZONES = [
  '',
  'Z',
  '+01',
  ' +0100',
  '-05:30',
  ' -8',
  ' + 01:00',
  '+00:53:28',
  ' PHT',
  ' Japan',
  ' Europe/Berlin',
  ' (UTC)',
  ' CET DST',
  ' CET-1',
  ' EST5',
  ' EST5EDT',
  ' Etc/GMT+3',
]
const OTHERS = [
  '[01/Dec/2025:09:20:00 +0100]',
  '"2025-12-01T09:20:00Z"',
  '0001-01-01T00:00:00+01:00',
  '9999-12-31T23:59:59.999-05:00',
  '10000-01-01 00:00Z',
  '0044-03-15 12:00:00+00 BC',
  '2025-12-01 Mon 09:20',
  '2025-12-01 09:20 (Mon)',
  '2025-12-01 09:20:00 America/Port-au-Prince',
]
const TEXTS = [
  ...OTHERS,
  ...DATES.flatMap((date) => [
    ...['', ' UTC', ' +01', ' Japan'].map((zone) => date + zone),
    ...[' ', 'T', '_', ':', ', ', ' at ', ' T ', ';', ' @ '].flatMap((between) =>
      CLOCKS.map((clock) => `${date}${between}${clock} +0100`),
    ),
    ...ZONES.flatMap((zone) => [`${date} 09:20:05${zone}`, `09:20:05${zone} ${date}`]),
  ]),
  ...ZONES.flatMap((zone) => [
    `Mon Dec 1 09:20:00 2025${zone}`,
    `Mon Dec  1 09:20:00${zone} 2025`,
    ...CLOCKS.flatMap((clock) => [clock + zone, `20251201_${clock}${zone}`]),
  ]),
]
/** The forms that the manual shows. */
const DOCUMENTED = ['2025-12-01', '2025/12/1', '20251201', '12/25/2025', '01/Dec/2025', 'Mon, 01 Dec 2025'].flatMap(
  (date) =>
    [' 09:20', 'T09:20:05.123456', '_092005', ':09:20:05'].flatMap((clock) =>
      ['', 'Z', '+01', ' +0100', '-05:30', ' PHT', ' Japan', ' Europe/Berlin'].map((zone) => date + clock + zone),
    ),
)
const REFUSED = 'refused: '
/** PostgreSQL takes `PM-05:30` for a POSIX zone and, in a column without a date, the year of `2025.335` for 20:25. */
const MISREAD = /[ap]m-/i
const MISREAD_AS_CLOCK = /[ap]m-|^2025.335( \S+)?$/i

describe.skipIf(skipsPostgres())("PostgreSQL's parser", () => {
  let db: PostgresServer

  beforeAll(async () => {
    db = await PostgresServer.start({ settings: { timezone: 'UTC' } })
    await db.query(`CREATE FUNCTION parsed(input text, type text, OUT result text) LANGUAGE plpgsql AS $$
      BEGIN EXECUTE format('SELECT %L::%s::text', input, type) INTO result; EXCEPTION WHEN others THEN END $$`)
  })

  afterAll(() => db?.close())

  /** Returns the texts that PostgreSQL accepts, but that the connector reads differently or, unless it may, refuses. */
  async function differences(texts: readonly string[], type: TimeType, mayRefuse = false): Promise<string[]> {
    const converted = texts.map((text) => {
      try {
        return timeOfText(text, type, 'UTC')
      } catch (error) {
        return `${REFUSED}${error}`
      }
    })
    const rows = await db.query<Record<'text' | 'sent' | 'theirs' | 'ours', string | null>>(
      'SELECT *, parsed(text, $3) AS theirs, parsed(sent, $3) AS ours FROM unnest($1::text[], $2::text[]) AS t (text, sent)',
      [texts, converted, type],
    )
    const accepted = rows.filter(({ theirs, sent }) => theirs !== null && !(mayRefuse && sent!.startsWith(REFUSED)))
    expect(accepted.length).toBeGreaterThan(20)
    return accepted.flatMap(({ text, sent, theirs, ours }) =>
      ours === theirs ? [] : `${text} is ${theirs}, not ${sent}`,
    )
  }

  test.each(['timestamptz', 'date', 'time', 'timetz'] as const)(
    'reads a %s like the connector, unless that refuses it',
    async (type) => {
      const texts = TEXTS.filter((text) => !(/^time(tz)?$/.test(type) ? MISREAD_AS_CLOCK : MISREAD).test(text))
      expect(await differences(texts, type, true)).toEqual([])
      expect(await differences(DOCUMENTED, type)).toEqual([])
    },
  )

  test('agrees on every zone that it knows, except for the ambiguous abbreviations', async () => {
    const zones = await db.query<{ name: string }>(`SELECT abbrev AS name FROM pg_timezone_abbrevs UNION
      SELECT name FROM pg_timezone_names WHERE name !~ '/|^(localtime|posixrules|Factory)$'`)
    const names = zones.map(({ name }) => name).filter((name) => !AMBIGUOUS_ABBREVIATIONS.includes(name))
    const texts = names.flatMap((name) => [`2021-01-15 09:20 ${name}`, `2021-07-15 09:20 ${name}`])
    expect(await differences(texts, 'timestamptz')).toEqual([])
  })
})
