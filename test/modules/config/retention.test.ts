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
  ['streams.s.retentionMs', '1M', 30 * DAY_MS],
  ['streams.s.retentionMs', '9999M', 36_500 * DAY_MS],
  ['tenants.a.sessionExpirySecondsMax', '6M', 180 * 86_400],
  ['tenants.a.presenceRetentionSeconds', '1M', 30 * 86_400],
  ['tenants.a.queueMessagesMax', '100.000', 100_000],
])('%s: %s gets its larger reading at start, and is refused by a reload', (key, text, expected) => {
  const path = key.split('.')
  const yaml = path.reduceRight((inner, name) => `{ ${name}: ${inner} }`, text)
  const secret = join(temporaryFolder(), 'value')
  writeFileSync(secret, text)
  for (const next of [
    load([STREAM], yaml),
    load([STREAM, `${key}=${text}`]),
    load([STREAM, `${key}=\${VALUE}`], '{}', { VALUE: text }),
    load([STREAM, `${key}=\${file:${secret}}`]),
  ]) {
    expect(next.config).toHaveProperty(path, expected)
    expect(next.warnings).toContainEqual(expect.stringContaining('is ambiguous'))
    expect(planReload(load([STREAM]), next).problems).toEqual([expect.stringMatching(`^${key}: .*is ambiguous`)])
    expect(planReload(next, next).problems).toEqual([])
  }
})

test.each([
  ['retentionMs', '1.125d', 1.125 * DAY_MS],
  ['retentionMs', '2.000d', 2 * DAY_MS],
  ['retentionMs', '', 7 * DAY_MS],
  ['retentionBytes', '1.125GiB', 1.125 * 2 ** 30],
  ['retentionBytes', '1.100MiB', 1_153_434],
  ['retentionBytes', '8Gb', 8e9],
])('%s: %s is %d, with a warning, also in a reload', (key, text, expected) => {
  const next = load([STREAM], `streams: { s: { ${key}: ${text} } }`)
  expect(next.config.streams.s).toHaveProperty(key, expected)
  expect(next.warnings).toEqual([expect.stringContaining(`streams.s.${key}`)])
  expect(planReload(load([STREAM]), next).problems).toEqual([])
})

test('clear values and options that delete nothing keep their meaning', () => {
  const next = load([STREAM, 'streams.s.retentionMs=1H30M', 'tenants.a.keepAliveSecondsMax=1M'])
  expect(next.config).toMatchObject({
    streams: { s: { retentionMs: 5_400_000 } },
    tenants: { a: { keepAliveSecondsMax: 60 } },
  })
  expect(planReload(load([]), next).problems).toEqual([])
})

test("a plugin's ambiguous setting gets its larger reading", () => {
  expect(parseSettings({ sessionExpirySecondsMax: '1M' }).settings).toEqual({ sessionExpirySecondsMax: 30 * 86_400 })
})

test('a restart with an ambiguous retention keeps a longer stored one', async () => {
  const data = temporaryFolder()
  for (const [retentionMs, days] of [
    ['365d', 365],
    ['1M', 365],
    ['1.125d', 1.125],
  ] as const) {
    const filters = [retentionMs]
    const broker = await startBroker({
      node: { data },
      log: { level: 'error' },
      streams: { s: { filters, retentionMs } },
    })
    const show = async () => (await fetch(`${broker.addresses.api}/api/v1/tenants/default/streams/s`)).json()
    await until(async () => expect(await show()).toMatchObject({ filters, retentionMs: days * DAY_MS })).finally(() =>
      broker.stop(),
    )
  }
})
