/** Commands that select a node by URL and token. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, expect, test, vi } from 'vitest'
import { run } from '../../../src/cli/index.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'
import { Authority } from '../mqtt/listener/harness.ts'
import { temporaryFolder } from '../plugin/helpers.ts'

const TOKEN = 'owner-9b1deb4d3b7d'
const authority = new Authority()
let node: TestBroker

beforeAll(async () => {
  const { cert, key } = authority.issue('server', '/CN=localhost')
  node = await startBroker({
    set: ['node.name=n1', `api.token=${TOKEN}`, `api.tls.cert=${cert}`, `api.tls.key=${key}`],
  })
})
afterAll(async () => {
  await node.stop()
  authority.remove()
})

let printed = ''
beforeEach(() => {
  vi.stubEnv('FLOCKMQ_API_URL', node.api)
  vi.stubEnv('FLOCKMQ_API_TOKEN', TOKEN)
  for (const stream of [process.stdout, process.stderr]) {
    vi.spyOn(stream, 'write').mockImplementation((chunk) => {
      printed += String(chunk)
      return true
    })
  }
})
afterEach(() => {
  vi.unstubAllEnvs()
  vi.restoreAllMocks()
})

const start = (...args: string[]) => run([...args, '--ca', authority.ca.cert])

/** Returns the output of a command, prefixed with its exit code if it fails. */
async function flockmq(...args: string[]): Promise<string> {
  printed = ''
  const code = await start(...args)
  expect(printed).not.toContain(TOKEN)
  return code === 0 ? printed : `${code} ${printed}`
}

test('a node is selected by flags or the environment, and --data overrides the environment', async () => {
  expect(await flockmq('members')).toMatch(/\nn1\b/)
  expect(await flockmq('status')).toMatch(/^ready, api https:.*\n {2}cluster /)
  expect(await flockmq('members', '--data', temporaryFolder())).toMatch(/^3 flockmq: No node is running/)
  vi.stubEnv('FLOCKMQ_API_URL', 'http://127.0.0.1:1')
  vi.stubEnv('FLOCKMQ_API_TOKEN', 'another')
  const file = join(temporaryFolder(), 'token')
  writeFileSync(file, `${TOKEN}\n`)
  expect(await flockmq('members', 'show', 'n1', '--api', `${node.api}/`, '--token-file', file)).toMatch(/^n1 /)
})

test('errors about the URL or the token do not print the token', async () => {
  const withUser = node.api.replace('//', `//me:${TOKEN}@`)
  for (const api of [withUser, TOKEN]) expect(await flockmq('members', '--api', api)).toMatch(/^2 .* address of a node/)
  expect(await flockmq('members', '--token-file', TOKEN)).toMatch(/^2 flockmq: Cannot read the file of --token-file/)
  expect(await flockmq('members', '--api', 'http://127.0.0.1:1')).toMatch(
    /^1 flockmq: Cannot list the members: request to the node .*REFUSED/,
  )
  printed = ''
  expect([await run(['members']), printed]).toEqual([1, expect.stringMatching(/certificate.*; pass .* -c .* --ca\n/)])
  // A token from the configuration is not sent to a node selected by URL.
  vi.stubEnv('FLOCKMQ_API_TOKEN', '')
  expect(await flockmq('members', '--set', `api.token=${TOKEN}`)).toMatch(
    /^1 .* an API token is required; .*--token-file/,
  )
})

test('retained: set, shown, listed, cleared', async () => {
  const retained = (...args: string[]) => flockmq('retained', ...args, '--tenant', 'shop')
  for (const topic of ['a/1', 'a/2', 'b']) expect(await retained('set', topic, `of ${topic}`)).toBe(`stored ${topic}\n`)
  expect(await retained('get', 'a/2')).toBe('of a/2\n')
  expect(JSON.parse(await retained('get', 'b', '--json'))).toMatchObject({ topic: 'b', payload: 'of b', qos: 1 })
  expect(await retained('a/#')).toMatch(/^TOPIC .*\na\/1 .*\na\/2 .*\n$/)
  expect(await retained('clear', 'a/+')).toBe('cleared 2 retained messages\n')
  expect(await retained('get', 'a/2')).toBe('1 flockmq: No message is retained for "a/2"\n')
  expect(await retained('clear')).toMatch(/^2 flockmq: Nothing selected to clear/)
  expect(await retained('clear', '--older-than', '0')).toBe('cleared 1 retained message\n')
})

test('quotas shows the usage and limits of a tenant', async () => {
  await flockmq('settings', 'set', 'acme', 'retainTopicsMax=4')
  await flockmq('retained', 'set', 'a', 'x', '--tenant', 'acme')
  await until(async () =>
    expect(await flockmq('quotas', 'acme')).toMatch(/^QUOTA +USED +LIMIT\n(.*\n)*retainTopics +1 +4 +25 %\n/),
  )
  expect(await flockmq('quotas', 'acme')).not.toContain('sharedSubscriptions')
  expect(JSON.parse(await flockmq('quotas', 'acme', '--all', '--json')).quotas).toHaveLength(33)
})

test('pub and sub over the API deliver retained messages, then live ones', async () => {
  const tenant = ['--tenant', 'news']
  const properties = ['--property', 'a=1', '--content-type', 'text/plain', '--id', 'desk']
  expect(await flockmq('pub', '-t', 'n/1', '-m', 'old', '-q', '1', '-r', ...properties, ...tenant)).toBe(
    'published 1 message to n/1; no matching subscribers\n',
  )
  expect(JSON.parse(await flockmq('sub', '-t', 'n/#', '-C', '1', '--json', ...tenant))).toMatchObject({
    topic: 'n/1',
    payload: 'old',
    retain: true,
    clientId: 'desk',
    contentType: 'text/plain',
    userProperties: { a: '1' },
  })
  printed = ''
  const reading = start('sub', '--api', node.api, '-t', 'n/#', '-t', 'other', '-C', '2', '-v', ...tenant)
  await until('the retained message is printed', () => printed === 'n/1 old\n')
  expect(await start('pub', '--api', '-t', 'other', '-m', 'grün', ...tenant)).toBe(0)
  expect(await reading).toBe(0)
  expect(printed.split('\n').sort()).toEqual(['', 'n/1 old', 'other grün', 'sent 1 message to other'])
})

test('pub and sub over the API report errors and timeouts', async () => {
  expect(await flockmq('pub', '-t', '$SYS/a', '-m', 'x')).toMatch(/^1 flockmq: Cannot publish to .*not authorized/)
  expect(await flockmq('sub', '-t', '$share/g/a')).toMatch(
    /^1 flockmq: Cannot stream messages: .* is a shared subscription/,
  )
  expect(await flockmq('sub', '-t', 'a', '--will-topic', 'w')).toMatch(/^2 flockmq: --will-topic applies only to MQTT/)
  expect(await flockmq('sub', '-t', 'quiet', '-C', '1', '-W', '1')).toBe('1 flockmq: Received only 0 of 1 messages\n')
  // --url selects MQTT even if FLOCKMQ_API_URL is set.
  const url = `mqtt://127.0.0.1:${node.port}`
  expect(await flockmq('pub', '--url', url, '-t', 'a', '-m', 'x')).toMatch(
    /^flockmq: warning: the connection is not encrypted: --ca.*\nsent 1 message to a\n$/,
  )
})

test('sessions and explain name the tenant that they searched', async () => {
  expect(await flockmq('sessions', '--tenant', 'empty')).toBe('tenant empty\nNo sessions found.\n')
  expect(await flockmq('explain', 'x/y', '--tenant', 'empty')).toBe('tenant empty\nNo subscription matches x/y.\n')
  expect(await flockmq('explain', 'x/y')).toMatch(/^tenant default \(select another with --tenant\)\n/)
})

test('an unknown tenant setting gets a suggestion', async () => {
  const set = (setting: string) => flockmq('settings', 'set', 'acme', `${setting}=1`)
  expect(await set('maximumQoss')).toMatch(/^1 .*\nflockmq: Did you mean maximumQos instead of maximumQoss\?\n$/)
  expect(await set('max_connections')).toContain('Did you mean connectionsMax instead of max_connections?')
  expect(await flockmq('settings', 'unset', 'acme', 'retainEnable')).toContain('Did you mean retainEnabled')
  expect(await set('zzzzzz')).not.toContain('Did you mean')
})
