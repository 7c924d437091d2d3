/** The support commands still answer while one of three nodes is down. */

import mqtt, { type IClientOptions } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { Fleet } from '../../../support/fleet.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import { ALLOW_ALL } from '../../../support/roles.ts'
import { until } from '../../../support/wait.ts'

const fleet = new Fleet()
let asked: NodeProcess
let used: NodeProcess
let password: string

function connect(clientId: string, options: IClientOptions = {}) {
  return mqtt.connectAsync(used.mqttUrl, { clientId, reconnectPeriod: 0, username: 'dev', password, ...options }, false)
}

beforeAll(async () => {
  const nodes = await fleet.star(3, ['--set', 'plugins.auth=builtin'])
  ;[asked, used] = nodes as [NodeProcess, NodeProcess]
  await fleet.gatesOpen()
  await fleet.replicated(3)
  await asked.call('PUT', '/tenants/default/roles/default', ALLOW_ALL)
  password = /fmq\w{24}/.exec((await asked.runUntilOk('users', 'add', 'dev', '--generate')).stdout)![0]
  const client = await until(() => connect('sleeper', { clean: false }))
  await client.subscribeAsync(['a/#', '$share/g/b'], { qos: 1 })
  await client.endAsync()
  await nodes[2]!.kill()
})

afterAll(() => fleet.end())

test('sessions show has a failed login from another node, and names the silent one', async () => {
  await expect(connect('wrong', { password: 'x' })).rejects.toThrow()
  const { code, stderr } = await asked.run('sessions', 'show', 'wrong')
  expect(code).toBe(1)
  expect(stderr).toMatch(/ n2 +client.refused .*the password is wrong/)
  expect(stderr).toContain('node n3 did not respond')
})

test.each([
  ['sessions show sleeper', /a\/#.*node n3 did not respond/s],
  ['explain a/1', /sleeper/],
  ['events', /wrong.*node n3 did not respond/s],
  ['top', /node n3 did not respond/],
  ['queues', /node n3 did not respond/],
  ['queues show sleeper', /sleeper +persistent/],
  ['quotas default', /Usage on n3 is not included/],
  ['ranges explain inbox-1', /node n3 did not respond/],
])('%s', async (command, expected) => {
  expect((await asked.runUntilOk(...command.split(' '))).stdout).toMatch(expected)
})
