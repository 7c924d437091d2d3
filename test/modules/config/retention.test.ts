import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { loadConfig, planReload } from '../../../src/config/index.ts'
import { startBroker } from '../../../src/index.ts'
import { parseSettings } from '../../../src/tenant/settings.ts'
import { until } from '../../support/wait.ts'
import { temporaryFolder } from '../plugin/helpers.ts'

const DAY_MS = 86_400_000
const STREAM = 'streams.s.filters=a'

function load(settings: string[], yaml = '{}', environment = {}) {
  const file = join(temporaryFolder(), 'flockmq.yml')
  writeFileSync(file, yaml)
  return loadConfig({ file, settings, environment, machine: { hostName: 'n1', memoryBytes: 2 ** 32, cores: 1 } })
}

test.each([
  ['streams.s.retentionMs', '1M', '1m for minutes, or 30d for months'],
  ['streams.s.retentionMs', '2.000d', '2000d or 2d'],
  ['streams.s.retentionBytes', '8Gb', '8GB for bytes, or 1GB for bits'],
  ['tenants.a.sessionExpirySecondsMax', '6M', '6m for minutes, or 180d for months'],
  ['tenants.a.keepAliveSecondsMax', '1M', '1m for minutes, or 30d for months'],
  ['tenants.a.queueMessagesMax', '100.000', '100000 or 100'],
  ['tenants.a.queueMessagesMax', '5m', '5M for millions'],
  ['api.port', '1.000', '1000 or 1'],
])('%s: %s is refused with its choices, wherever it is written', (key, text, choices) => {
  const yaml = key.split('.').reduceRight((inner, name) => `{ ${name}: ${inner} }`, text)
  const secret = join(temporaryFolder(), 'value')
  writeFileSync(secret, text)
  const problem = new RegExp(`${key} .*${text} is ambiguous: write ${choices}`)
  expect(() => load([STREAM], yaml)).toThrow(problem)
  expect(() => load([STREAM, `${key}=${text}`])).toThrow(problem)
  expect(() => load([STREAM, `${key}=\${VALUE}`], '{}', { VALUE: text })).toThrow(problem)
  expect(() => load([STREAM, `${key}=\${file:${secret}}`])).toThrow(problem)
})

test.each([
  ['retentionMs', '1.125d', 1.125 * DAY_MS],
  ['retentionMs', '', 7 * DAY_MS],
  ['retentionBytes', '1.125GiB', 1.125 * 2 ** 30],
])('%s: %s is %d, with a warning, also in a reload', (key, text, expected) => {
  const next = load([STREAM], `streams: { s: { ${key}: ${text} } }`)
  expect(next.config.streams.s).toHaveProperty(key, expected)
  expect(next.warnings).toEqual([expect.stringContaining(`streams.s.${key}`)])
  expect(planReload(load([STREAM]), next).problems).toEqual([])
})

test('a capital letter with only one reading is accepted', () => {
  const next = load([STREAM, 'streams.s.retentionMs=1H30M', 'tenants.a.queueMessagesMax=2M'])
  expect(next.config).toMatchObject({
    streams: { s: { retentionMs: 5_400_000 } },
    tenants: { a: { queueMessagesMax: 2_000_000 } },
  })
  expect(planReload(load([]), next).problems).toEqual([])
})

test("a plugin's ambiguous setting is reported and not applied", () => {
  expect(parseSettings({ sessionExpirySecondsMax: '1M' })).toEqual({
    settings: {},
    errors: [expect.stringContaining('1M is ambiguous')],
  })
})

test('a restart with an empty retention keeps a longer stored one', async () => {
  const data = temporaryFolder()
  for (const [retentionMs, days] of [
    ['365d', 365],
    [null, 365],
    ['1.125d', 1.125],
  ] as const) {
    const filters = [String(retentionMs)]
    const broker = await startBroker({
      node: { data },
      log: { level: 'error' },
      streams: { s: { filters, retentionMs: retentionMs as string } },
    })
    const show = async () => (await fetch(`${broker.addresses.api}/api/v1/tenants/default/streams/s`)).json()
    await until(async () => expect(await show()).toMatchObject({ filters, retentionMs: days * DAY_MS })).finally(() =>
      broker.stop(),
    )
  }
})
