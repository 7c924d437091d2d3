import { connectAsync } from 'mqtt'
import { afterAll, expect, onTestFinished, test, vi } from 'vitest'
import { encodeBan } from '../../../src/auth/bans/records.ts'
import { run } from '../../../src/cli/index.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { addressRuleWarnings } from '../../../src/features/doctor/probes/address-rules.ts'
import { HiddenAddresses } from '../../../src/runtime/hidden-addresses.ts'
import { removeWritten, writtenAs } from '../../deploy/examples.ts'
import { startBroker } from '../../support/broker.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'

const OFFICE = ['203.0.113.0/24']

afterAll(removeWritten)

function setup(policy: string, set: string[] = []) {
  const settings = ['plugins.auth=builtin', 'mqtt.listeners.ws.host=0.0.0.0', ...set]
  const machine = { hostName: 'test', memoryBytes: 2 ** 32, cores: 1 }
  const { config } = loadConfig({ file: null, settings, environment: {}, machine })
  const gossip: string[] = []
  const keys = {
    set: (key: string) => void gossip.push(key),
    entries: (key: string) => gossip.filter((it) => it === key),
  }
  const log = { warn: vi.fn() }
  return { config, log, hidden: new HiddenAddresses({ config, cluster: { overlay: { keys } }, log }, policy) }
}

test.each([
  ['Cluster', [], OFFICE, 1],
  ['', [], OFFICE, 0],
  ['Cluster', [], ['127.0.0.1', 'unix', '::/0'], 0],
  ['Cluster', ['mqtt.listeners.ws.proxyProtocol=required'], OFFICE, 0],
  ['Cluster', ['mqtt.listeners.ws.trustedProxies=10.0.0.1'], OFFICE, 0],
])('with the traffic policy %j and %j, a rule on %j gets %i warnings', (policy, set, networks, count) => {
  const { hidden, log } = setup(policy, set)
  expect(hidden.warnings(networks)).toEqual(Array(count).fill(expect.stringContaining('listener ws: the Kubernetes')))
  for (let i = 0; i < 2; i++) hidden.loggedIn({ listener: 'ws', remoteAddress: '10.0.0.7' }, networks)
  expect(log.warn).toHaveBeenCalledTimes(count)
})

test('X-Forwarded-For from a public address is no evidence of a proxy', () => {
  const { hidden } = setup('')
  hidden.loggedIn({ listener: 'ws', remoteAddress: '198.51.100.1', ignoresForwardedFor: true }, OFFICE)
  expect(hidden.warnings(OFFICE)).toEqual([])
})

test('doctor names the users of a file, and readable bans until they expire', async () => {
  const path = writtenAs('users.yml', 'users:\n  - name: a\n  - name: b\n    limits: { networks: [10.0.0.0/8] }\n')
  const { hidden, config } = setup('Cluster', ['plugins.auth=file', `plugins.authFile.path=${path}`])
  const records = new MemoryRecords()
  await records.write([
    { table: 'bans', tenant: 'a', name: 'unreadable', value: Buffer.from('{') },
    encodeBan({ tenant: 't', kind: 'address', value: '10.0.0.1', reason: '', createdMs: 1, expiresMs: 9 }),
  ])
  const at = (nowMs: number) => addressRuleWarnings(hidden, config, records, nowMs)
  expect(await at(5)).toEqual([expect.stringContaining('(the ban of 10.0.0.1, user "default/b")')])
  expect(await at(10)).toEqual([expect.stringContaining('(user "default/b")')])
})

test('after logins through an untrusted proxy, the commands that add a rule warn, and so does doctor', async () => {
  const log = { debug() {}, info() {}, error() {}, warn: vi.fn() }
  const set = ['plugins.auth=builtin', 'mqtt.listeners.web.type=http', 'mqtt.listeners.web.port=0']
  const node = await startBroker({ set, log })
  onTestFinished(() => node.stop())
  const stdout = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  onTestFinished(() => stdout.mockRestore())
  const cli = async (command: string): Promise<string> => {
    stdout.mockClear()
    await until(command, async () => (await run([...command.split(' '), '--api', node.api])) === 0)
    return stdout.mock.calls.join('')
  }
  const password = 'a-test-password'
  const body = JSON.stringify({ name: 'a', password })
  const creation = { method: 'POST', headers: { 'content-type': 'application/json' }, body }
  await repeatIfAllowed(() => fetch(`${node.api}/api/v1/tenants/default/users`, creation))
  await until('the role', async () => (await run(['roles', 'set', 'default', 'allow both #', '--api', node.api])) === 0)
  const headers = { 'x-forwarded-for': '203.0.113.5', authorization: `Basic ${btoa(`a:${password}`)}` }
  const logIn = async (): Promise<void> => {
    const options = { username: 'a', password, reconnectPeriod: 0, wsOptions: { headers } }
    await (await connectAsync(`ws://127.0.0.1:${node.wsPort}/mqtt`, options)).endAsync()
  }
  await logIn()
  const web = node.listeners.find(({ name }) => name === 'web')!.address
  expect((await fetch(`http://${web}/a`, { method: 'POST', headers })).ok).toBe(true)
  expect(await cli('doctor')).not.toContain('proxy')
  const limits = '--limits networks=127.0.0.1'
  for (const command of [`users set a ${limits}`, `roles set r ${limits}`, 'bans add address 203.0.113.5'])
    expect(await cli(command)).toMatch(/warning: .* on listeners ws, web: .* trustedProxies/)
  expect(await cli('doctor --json')).toMatch(/the ban of 203.0.113.5, role .*, user .* trustedProxies/)
  await logIn()
  expect(log.warn).toHaveBeenCalledWith(expect.objectContaining({ listener: 'ws' }), expect.stringContaining('hides'))
})
