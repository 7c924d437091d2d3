import { expect, onTestFinished, test, vi } from 'vitest'
import { AdmissionControl } from '../../../src/mqtt/admission/admission-control.ts'
import { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { fewerInCi } from '../../suite/long.ts'
import { startBroker } from '../../support/broker.ts'
import { using } from '../../support/fleet.ts'
import { PausableClock } from '../../support/pausable-clock.ts'
import { until } from '../../support/wait.ts'
import { recordingLogger } from '../plugin/helpers.ts'
import { slowHash } from './password-scene.ts'

const passwordHash = await slowHash('right')
const HTTP_LISTENER = ['type=http', 'host=127.0.0.1', 'port=0'].map((option) => `mqtt.listeners.web.${option}`)

async function sendConnect(port: number, username: string, password: string): Promise<RawClient> {
  const client = await RawClient.open(port, 5)
  onTestFinished(() => client.drop())
  client.send(wire.connect({ version: 5, clientId: username, username, password }))
  return client
}

async function logIn(port: number, username: string, password = 'right'): Promise<number> {
  const client = await sendConnect(port, username, password)
  const { reasonCode } = await client.expect('connack')
  client.drop()
  return reasonCode!
}

function post(port: number, username: string, password = 'right'): Promise<Response> {
  const headers = { authorization: `Basic ${btoa(`${username}:${password}`)}` }
  return fetch(`http://127.0.0.1:${port}/t`, { method: 'POST', headers, body: '1' })
}

test.each(
  fewerInCi([
    { nodes: 1, workers: 1 },
    { nodes: 1, workers: 2 },
    { nodes: 3, workers: 1 },
  ]),
)('known devices need no hash after a crash: $nodes nodes from init, $workers workers', ({ nodes, workers }) =>
  using(async (fleet) => {
    await fleet.addSecured(nodes, () => ({ workers, engine: 'rocksdb' }))
    await fleet.startAll()
    await fleet.ready()
    const [first, last] = [fleet.nodes[0]!, fleet.nodes.at(-1)!]
    await first.call('POST', '/tenants/default/users', { name: 'created', password: 'right' })
    await first.call('POST', '/tenants/default/user-batch', {
      users: [
        { name: 'listed', password: 'right' },
        { name: 'changed', passwordHash },
        { name: 'imported', passwordHash },
      ],
    })
    await first.call('PUT', '/tenants/default/users/changed', { password: 'new' })
    await until('the first login succeeds', async () => (await logIn(first.port('tcp'), 'imported')) === 0)
    await until('the verifiers are stored', async () => (await last.metric('flockmq_auth_verifiers')) === 4)
    await last.restart('SIGKILL')
    await last.ready()
    for (const user of ['created', 'listed', 'imported']) expect(await logIn(last.port('tcp'), user)).toBe(0)
    expect([await logIn(last.port('tcp'), 'changed'), await logIn(last.port('tcp'), 'changed', 'new')]).toEqual([
      0x86, 0,
    ])
    await until('the refusal is counted', async () => (await last.metric('flockmq_auth_guesses_total')) === 1)
    expect(await last.metric('flockmq_auth_hashes_total')).toBe(0)
  }),
)

test('waiting refusals hold no admission, are no plugin failure, and are logged even if their client leaves', async () => {
  const [clock, log] = [new PausableClock(), recordingLogger()]
  const user = ['name=good', `passwordHash=${passwordHash}`].map((option) => `plugins.authBuiltin.firstUser.${option}`)
  const set = ['plugins.auth=builtin', 'plugins.deadlineMs=100', 'log.level=info', ...user, ...HTTP_LISTENER]
  const { port, api, listeners, stop } = await startBroker({ clock, log, set })
  onTestFinished(stop)
  const webPort = Number(
    listeners
      .find(({ name }) => name === 'web')!
      .address.split(':')
      .at(-1),
  )
  const metrics = async () => (await fetch(`${api}/metrics`)).text()
  const loginTook = vi.spyOn(AdmissionControl.prototype, 'loginTook')
  onTestFinished(() => loginTook.mockRestore())
  await until('the user exists', async () => (await logIn(port, 'good')) === 0)
  await clock.paused(async (elapse) => {
    const leaving = await sendConnect(port, 'leaving', 'old')
    await until(async () => expect(await metrics()).toMatch(/^flockmq_auth_guesses_total\S* 1$/m))
    leaving.drop()
    await elapse(100)
    const clients = await Promise.all(Array.from({ length: 40 }, (_, i) => sendConnect(port, `mqtt${i}`, 'old')))
    const requests = Array.from({ length: 40 }, (_, i) => post(webPort, `http${i}`, 'old'))
    await until(async () => expect(await metrics()).toMatch(/^flockmq_auth_guesses_total\S* 81$/m))
    expect([await logIn(port, 'good'), (await post(webPort, 'good')).ok]).toEqual([0, true])
    await elapse(250)
    await until(() => expect(JSON.stringify(log.lines)).toMatch(/"user":"leaving"[^}]*bad-credentials/))
    await elapse(100)
    for (const client of clients) await client.expect('connack', { reasonCode: 0x86 })
    for (const request of requests) expect((await request).status).toBe(401)
  })
  expect(loginTook).not.toHaveBeenCalled()
  expect(await metrics()).toMatch(/^flockmq_auth_hashes_total\S* 1$/m)
  expect(await metrics()).not.toMatch(/^flockmq_plugin_failures_total/m)
})
