/** A command changes only what it has read, whatever happens between that read and its write. */
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { apiRequest } from '../../../src/command/api-client.ts'
import { writeWithLimits } from '../../../src/features/users/cli/options.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'
import { apiOf } from '../features/rules/helpers.ts'
import { spawnCli } from './run-cli.ts'

/** A terminal whose user answers `y` on SIGUSR2. */
const TERMINAL = `
  import { PassThrough } from 'node:stream'
  const input = Object.assign(new PassThrough(), { isTTY: true })
  Object.defineProperty(process, 'stdin', { value: input })
  const alive = setInterval(() => {}, 1000)
  process.on('SIGUSR2', () => { clearInterval(alive); input.end('y\\n') })`

let broker: TestBroker
beforeAll(async () => {
  broker = await startBroker()
})
afterAll(() => broker?.stop())

async function call(method: string, path: string, sent?: unknown) {
  const { status, body } = await apiOf(broker.api)(method, `/tenants/default${path}`, sent)
  expect(status, body.detail).toBe(200)
  return body
}

async function publish(topic: string, count: number): Promise<void> {
  for (let i = 0; i < count; i++) await call('POST', '/publish', { topic, payload: '{}', qos: 1 })
}

/** Runs `meanwhile` while the command waits for its confirmation. Returns all of its output. */
async function confirm(line: string, meanwhile: () => Promise<unknown>): Promise<string> {
  const command = await spawnCli([...line.split(' '), '--api', broker.api], { preload: TERMINAL })
  onTestFinished(() => command.kill('SIGKILL'))
  await until(() => expect(command.stderr).toContain('[y/N]'))
  await meanwhile()
  command.kill('SIGUSR2')
  const { stdout, stderr } = await command.finished
  return stderr + stdout
}

async function connect(clientId: string, rejects = false) {
  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, {
    clientId,
    clean: false,
    protocolVersion: 5,
    reconnectPeriod: 0,
    properties: { sessionExpiryInterval: 600 },
    customHandleAcks: (_topic, _payload, _packet, done) => done(rejects ? 0x80 : 0),
  })
  onTestFinished(() => client.endAsync(true))
  return client
}

test('the purge of a queue keeps later messages', async () => {
  const client = await connect('offline')
  await client.subscribeAsync('queued', { qos: 1 })
  await client.endAsync()
  await publish('queued', 2)
  expect(await confirm('queues purge offline', () => publish('queued', 3))).toMatch(/has 2 messages.*purged 2 messages/)
  expect(await call('GET', '/queues/offline')).toMatchObject({ messages: 3 })
})

test.each([
  ['all', ''],
  ['ahead', ' --from -1h --to 2100-01-01T00:00Z'],
])('the purge of the stream %s keeps later messages', async (name, flags) => {
  await call('POST', '/streams', { name, filters: [name] })
  await publish(name, 2)
  const output = await confirm(`streams purge ${name}${flags}`, () => publish(name, 3))
  expect(output).toMatch(/deletes (all of them|2 messages).*purged 2 messages/)
  expect(await call('GET', `/streams/${name}`)).toMatchObject({ messages: 3 })
})

test("a group's dead letters are not deleted if more have arrived", async () => {
  await call('POST', '/declared-groups', { name: 'g', filter: 'jobs', attemptsMax: 1 })
  await (await connect('worker', true)).subscribeAsync('$share/g/jobs', { qos: 1 })
  const fail = async (count: number, total: number) => {
    await publish('jobs', count)
    await until(async () => expect(await call('GET', '/declared-groups/g/dead-letters')).toMatchObject({ total }))
  }
  await fail(2, 2)
  const line = 'groups dead-letters delete g --all'
  expect(await confirm(line, () => fail(1, 3))).toMatch(/deletes 2 dead letters.*Nothing was deleted/)
  expect(await confirm(line, async () => {})).toMatch(/deletes 3 dead letters.*deleted 3 dead letters/)
})

test('a change of limits that another one overtakes is repeated, and keeps both', async () => {
  await call('PUT', '/roles/r', { rules: [] })
  let reads = 0
  const read = async () => {
    const role = await call('GET', '/roles/r')
    if (reads++ === 0) await call('PUT', '/roles/r', { limits: { networks: ['10.0.0.0/8'] } })
    return role
  }
  const request = { to: 'set the role', params: { tenant: 'default', name: 'r' } }
  const role = await writeWithLimits(['connectionsMax=2'], read, (body) =>
    apiRequest({ api: broker.api }, 'PUT /tenants/{tenant}/roles/{name}', { ...request, body }),
  )
  expect(role.limits).toEqual({ connectionsMax: 2, networks: ['10.0.0.0/8'] })
})
