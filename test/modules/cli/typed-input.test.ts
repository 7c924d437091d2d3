/** Input that is legal, but probably not what the user meant. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { formatInBothZones, zoneAdvice } from '../../../src/features/stream/cli/times.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { temporaryFolder } from '../plugin/helpers.ts'
import { runCli } from './run-cli.ts'

let broker: TestBroker

beforeAll(async () => {
  broker = await startBroker({
    set: ['tenants.plain.delayedPublish=false', 'tenants.default.presence=true', 'tenants.default.sparkplugAware=true'],
  })
})

afterAll(() => broker.stop())

const cli = (...args: string[]) => runCli([...args, '--api', broker.api], { env: { TZ: 'Asia/Tokyo' } })
const pub = (...args: string[]) => runCli(['pub', '--url', `mqtt://127.0.0.1:${broker.port}`, '-m', 'x', ...args])
const refused = (code: number, text: string) => ({ code, stdout: '', stderr: expect.stringContaining(text) })

async function api(method: string, path: string, body?: object): Promise<unknown> {
  const init = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  return (await fetch(`${broker.api}/api/v1/tenants/default/${path}`, { method, ...init })).json()
}

test.each([
  [['users', 'add', 'alice', 'hunter2'], "'add'. Expected 1 argument but got 2."],
  [['passwd', 'users.yml', 'alice', 'hunter2\nmore'], "'passwd'. Expected 2 arguments but got 3."],
])('an excess argument is not repeated, because it may be a password: %j', async (args, text) => {
  const stderr = `error: too many arguments for ${text}\n(run flockmq --help for usage)\n`
  expect(await runCli(args)).toEqual({ code: 2, stdout: '', stderr })
})

test.each([
  ['Asia/Tokyo', '2020-12-29 10:00', '10:00:00 UTC (2020-12-29 19:00:00 in Asia/Tokyo)', '2020-12-29T10:00+09:00'],
  [
    'America/St_Johns',
    '2020-12-29',
    '00:00:00 UTC (2020-12-28 20:30:00 in America/St_Johns)',
    '2020-12-29T00:00-03:30',
  ],
  ['Asia/Tokyo', '2020-12-29T10:00+09', '01:00:00 UTC (2020-12-29 10:00:00 in Asia/Tokyo)', undefined],
  ['UTC', '2020-12-29 10:00', '10:00:00 UTC', undefined],
  ['Asia/Tokyo', '1609236000', '10:00:00 UTC (2020-12-29 19:00:00 in Asia/Tokyo)', undefined],
])('in %s, %s is shown in both zones', (zone, text, shown, local) => {
  vi.stubEnv('TZ', zone)
  onTestFinished(() => void vi.unstubAllEnvs())
  expect(formatInBothZones(text)).toBe(`2020-12-29 ${shown}`)
  expect(zoneAdvice(text)?.split(' ').at(-1)).toBe(local)
})

test('a purge shows both zones and the number of messages, and --yes still means UTC', async () => {
  await api('POST', 'streams', { name: 'p', filters: ['p/#'], partitions: 2 })
  const client = await rawConnect(broker.port, { clientId: 'p' })
  onTestFinished(() => client.drop())
  for (const topic of ['p/1', 'p/2', 'p/2']) await client.publish(topic, 'x', { qos: 1 })
  const anHourAgo = new Date(Date.now() + 8 * 3_600_000).toISOString().slice(0, 16)
  const purge = ['streams', 'purge', 'p', '--filter', 'p/2', '--to', anHourAgo]
  const warning = /deletes 2 messages on p\/2 before \S+ \S+ UTC \(\S+ \S+ in Asia\/Tokyo, in the future\)/
  const asked = await cli(...purge)
  expect(asked).toMatchObject(refused(2, `For local time, write ${anHourAgo}+09:00`))
  expect(asked.stderr).toMatch(warning)
  expect(await api('GET', `streams/p/count?to=${anHourAgo}%2B09:00`)).toEqual({ messages: 0, next: null })
  expect(await api('GET', 'streams/p/count')).toEqual({ messages: 3, next: null })
  const forced = await cli(...purge, '--yes')
  expect(forced).toMatchObject({ code: 0, stdout: 'purged 2 messages from stream p\n' })
  expect(forced.stderr).toMatch(warning)
})

test('a stream with a mistyped filter is created with a warning, and is marked', async () => {
  const create = ['streams', 'create', 'f', '--filter', 'site/*/state', '--filter', 'a/+/x,b/+/x']
  const { code, stderr } = await cli(...create)
  expect([code, stderr]).toEqual([0, expect.stringMatching(/not a wildcard.*not a list/s)])
  const warnings = [expect.stringContaining('not a wildcard'), expect.stringContaining('not a list')]
  expect(await api('PUT', 'streams/f', { retentionMs: 86_400_000 })).toMatchObject({ warnings })
  await cli('streams', 'update', 'f', '--retention', '1.125d', '--yes')
  expect(await api('GET', 'streams/f')).toMatchObject({ retentionMs: 97_200_000 })
})

test('a connector with a mistyped filter is created with a warning, and is marked', async () => {
  const file = join(temporaryFolder(), 'hook.yml')
  writeFileSync(file, JSON.stringify({ type: 'http', url: broker.api, out: [{ filter: 'site/*/state' }] }))
  const warning = 'out.0.filter: "site/*/state" has a level that is not a wildcard'
  expect(await cli('connectors', 'create', 'hook', file)).toMatchObject({
    code: 0,
    stderr: expect.stringContaining(warning),
  })
  expect(await api('GET', 'connectors/hook')).toMatchObject({ warnings: [expect.stringContaining(warning)] })
})

test('a rule that a released version accepted is stored with a warning', async () => {
  const { code, stdout } = await cli('roles', 'set', 'old', 'allow publish $delayed/orders', 'allow both a,b')
  expect([code, stdout]).toEqual([0, expect.stringMatching(/matches no delayed publish.*not a list/s)])
})

test.each([
  ['$delayed/10s/x', '0', 'must be a whole number'],
  ['$delayed/10s/x', '2', 'must be a whole number'],
  ['$delayed/10/$SYS/x', '0', 'reserved for the broker'],
  ['$presence/x', '0', 'reserved for the broker'],
  ['$sparkplug/x', '0', 'reserved for the broker'],
])('pub to %s at QoS %s fails with the cause', async (topic, qos, cause) => {
  expect(await pub('-t', topic, '-q', qos)).toMatchObject(refused(1, cause))
})

test('pub reports a refusal over HTTP, and accepts a prefix that is ordinary for the tenant', async () => {
  expect(await cli('pub', '-t', '$delayed/10s/x', '-m', 'x')).toMatchObject(refused(1, 'must be a whole number'))
  const { code, stdout } = await pub('-t', '$delayed/10s/x', '-u', 'plain/a', '--json')
  expect([code, JSON.parse(stdout)]).toMatchObject([0, { qos: 0, outcomes: [{ reasonCode: 0, count: 1 }] }])
})

test('-h and -p name the broker, and a value may look like -h or -V', async () => {
  const address = ['-h', '127.0.0.1', '-p', String(broker.port)]
  await runCli(['pub', ...address, '-t', 'host/a', '-m', '-Volts', '-r', '-q', '1'])
  await runCli(['pub', '-h', '127.0.0.1', '--data', broker.data, '-t', 'host/b', '-m', '-h', '-r', '-q', '1'])
  const { stdout } = await runCli(['sub', ...address, '-t', 'host/+', '-C', '2', '-W', '60'])
  expect(stdout.trim().split('\n').sort()).toEqual(['-Volts', '-h'])
})

test.each([
  ['pub -h', { code: 0, stdout: expect.stringContaining('Usage: flockmq pub') }],
  ['pub -h -t x -m y', refused(2, '-h needs a host')],
  ['stop -h 127.0.0.1', refused(2, '-h takes a host only')],
  ['pub -h 127.0.0.1 -V mqttv5', refused(2, 'takes no value')],
  ['pub -h 127.0.0.1:1 -t x -m y', refused(2, 'give a port with -p')],
])('flockmq %s does not pretend to have run', async (line, expected) => {
  expect(await runCli(line.split(' '))).toMatchObject(expected)
})

test('users add without a role says what the user may do, and names the roles', async () => {
  const warningOf = async (name: string) => {
    const { code, stderr } = await cli('users', 'add', name, '--no-password')
    expect(code).toBe(0)
    return stderr
  }
  await api('PUT', 'roles/sensor', { rules: [] })
  expect(await warningOf('closed')).toMatch(/which allows nothing.*The roles are: .*sensor/)
  await api('PUT', 'roles/default', ALLOW_ALL)
  expect(await warningOf('open')).toContain('has full access')
  expect(await cli('users', 'add', 'assigned', '--no-password', '--role', 'sensor')).toMatchObject({
    code: 0,
    stderr: '',
  })
})

test.each([
  ['never', 0xffff_ffff],
  ['30d', 30 * 86_400],
])('--session %s is the interval that the broker stores', async (text, expirySeconds) => {
  expect(await pub('-t', 'a', '--id', `lasts-${text}`, '--session', text)).toMatchObject({ code: 0 })
  expect(await api('GET', `sessions/lasts-${text}`)).toMatchObject({ expirySeconds })
})
