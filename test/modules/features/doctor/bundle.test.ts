import { stdSerializers } from 'pino'
import { describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { bundleOf, encodePart } from '../../../../src/features/doctor/bundle.ts'
import { parseLog } from '../../../../src/features/doctor/probes/log-file.ts'
import { finding } from '../../../../src/features/doctor/report.ts'
import { formatPretty } from '../../../../src/telemetry/logging.ts'
import { RecentLog } from '../../../../src/telemetry/recent-log.ts'

const { err } = stdSerializers
const FORMATS = { json: (record: object) => `${JSON.stringify(record)}\n`, pretty: formatPretty }

describe.each(['json', 'pretty'] as const)('a log in the format %s', (format) => {
  test.each<[string, object, string]>([
    ["a connector's error", { connector: 'pg', problem: 'invalid input: "PLANTED" topic=PLANTED' }, '"connector":"pg"'],
    ["a plugin's error", { plugin: 'p', err: err(new BrokerError('UNAVAILABLE', 'PLANTED')) }, 'UNAVAILABLE'],
    ['an unexpected error', { err: err(new SyntaxError('PLANTED\n    at PLANTED:1:2')) }, 'bundle.test.ts'],
    [
      "an error's fields",
      { err: err(Object.assign(new BrokerError('TIMEOUT', 'No quorum'), { input: 'PLANTED' })) },
      'No quorum',
    ],
    ['a user name', { user: 'PLANTED', reason: 'bad credentials', count: 2 }, '"reason":"bad credentials","count":2'],
    ['a JWT', { clientId: 'eyJhbGciOiJIUzI1NiJ9.PLANTED.PLANTED' }, '[token]'],
  ])('is read without %s', (_, fields, kept) => {
    const line = (level: string) => FORMATS[format]({ level, time: 0, ...fields, msg: 'It failed' })
    const entries = parseLog(`PLANTED cut line\n${line('info')}${line('error')}PLANTED output\n{"level":"warn","ti`)
    expect(entries).toMatchObject([{ time: '1970-01-01T00:00:00.000Z', level: 'error', msg: 'It failed' }])
    expect(JSON.stringify(entries)).toContain(kept)
    expect(JSON.stringify(entries)).not.toContain('PLANTED')
  })
})

test('the recent log is bounded, and a storm of one warning displaces no other', () => {
  const recent = new RecentLog()
  const add = (msg: string) => recent.add({ time: '', level: 'warn', msg })
  add('rare')
  for (let i = 0; i < 1_000; i++) add('storm')
  expect(recent.entries.map(({ msg }) => msg)).toEqual(['rare', ...Array(20).fill('storm')])
  for (let i = 0; i < 1_000; i++) add(`warning ${i}`)
  expect(recent.entries).toHaveLength(300)
})

test('a large part keeps its small sections and the end of its log, and names what is shortened', () => {
  const json = encodePart(
    { version: '1', log: Array.from({ length: 1_000 }, (_, i) => i), config: 'é'.repeat(9_000) },
    500,
  )
  expect(Buffer.byteLength(json)).toBeLessThanOrEqual(500)
  expect(JSON.parse(json)).toEqual({ shortened: ['config', 'log'], version: '1', log: expect.arrayContaining([999]) })
})

test.each([
  ['https://hooks.example/t/abc', 'https://hooks.example'],
  ['postgres://me:p@ss@db:5432/abc?abc', 'postgres://db:5432'],
  ['wss://[fd00::1]:8084#abc', 'wss://[fd00::1]:8084'],
  ['http://h\\abc', 'http://h'],
  ['http://h;key=abc', 'http://h'],
  ["http://h/it's(abc)x", 'http://h'],
  ['mqtt://abc:12/3@h', 'mqtt://********'],
  ['POST "http://h/abc": 404, then http://i:1/abc.', 'POST "http://h": 404, then http://i:1.'],
])('a bundle reduces %s wherever it appears', (given, expected) => {
  const partsWith = (text: string) => ({
    report: { findings: [finding('error', 'config', [], text)], nodes: [], ports: [] },
    cluster: { error: text },
    nodes: [{ config: { urls: [text], [text]: 1 }, log: [{ msg: `${text} failed` }] }],
  })
  const { report, cluster, nodes } = partsWith(given)
  expect(bundleOf(report, cluster, nodes, 0)).toMatchObject(partsWith(expected))
})

test('a bundle keeps stack frames, and no part of a configured path with spaces', () => {
  const part = { url: 'http://h/a b', stack: ['run (file:///app/main.js:1:2)'] }
  expect(bundleOf({ findings: [], nodes: [], ports: [] }, {}, [part], 0).nodes).toEqual([
    { url: 'http://h', stack: ['run (/app/main.js:1:2)'] },
  ])
})
