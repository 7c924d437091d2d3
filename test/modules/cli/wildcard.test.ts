import { expect, test } from 'vitest'
import { planConfigs } from '../../../src/cli/init/plan.ts'
import { adaptWildcards } from '../../../src/cli/init/wildcard.ts'

const LOOPBACK = ['127.0.0.1', '::1']

test.each([
  [['fd00::1'], [], '::'],
  [['fd00::1', '169.254.3.4'], ['a', 'b'], '::'],
  [['fd00::1'], ['10.0.0.1', 'b'], '0.0.0.0'],
  [['10.0.0.1'], ['fd00::1', 'fd00::2'], '::'],
  [['10.0.0.1', 'fd00::1'], [], '0.0.0.0'],
  [[], [], '0.0.0.0'],
])('init on a machine with %j for the nodes %j listens on %s', (addresses, hosts, wildcard) => {
  const nodes = hosts.map((host) => ({ host, port: 7946 }))
  expect(planConfigs(nodes, [...LOOPBACK, ...addresses])).toMatchObject([{ gossipHost: wildcard, wildcard }])
})

test.each([
  ['::', ['10.0.0.2'], '0.0.0.0'],
  ['0.0.0.0', ['fd00::2'], '::'],
  ['::', ['10.0.0.2', 'fd00::2'], '::'],
  ['127.0.0.1', ['fd00::2'], '127.0.0.1'],
])('the host %s of an invitation to a machine with %j becomes %s', (given, addresses, expected) => {
  const settingsWith = (host: string) => ({ cluster: { host }, api: { host }, mqtt: { listeners: { tls: { host } } } })
  const settings = settingsWith(given)
  adaptWildcards(settings, [...LOOPBACK, ...addresses])
  expect(settings).toEqual(settingsWith(expected))
})
