import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { PluginGuard } from '../../../src/plugin/guard.ts'
import type { SplitPointsPlugin, SplitService } from '../../../src/plugin/index.ts'
import { followSplitPoints, splitKeysOf } from '../../../src/runtime/split-points.ts'
import type { Machine } from './node.ts'
import { settledCluster } from './settled-cluster.ts'
import { led, setRule, until } from './spread-cluster.ts'

function install({ node }: Machine, splitPoints: SplitPointsPlugin['splitPoints']): void {
  const { clock, events, ranges } = node!
  const guard = new PluginGuard('split-points', { clock, events, logger: silentLogger })
  followSplitPoints({ plugin: { splitPoints }, guard }, ranges, clock)
}

test('ranges follow the points of all nodes, and keep them while a plugin fails', async () => {
  const it = await settledCluster(1, 3)
  const [n1, n2, n3] = it.machines as [Machine, Machine, Machine]
  await setRule(it, 'mergeCoolDownMs', '1000')
  const failures = new Set<unknown>()
  it.onEvent = (_node, { type, detail }) => void (type === 'plugin.failed' && failures.add(detail.reason))
  const starts = () =>
    led(it)
      .flatMap(({ service, start }) => (start === undefined ? [] : `${service} ${Buffer.from(start)}`))
      .sort()
  const versions = () => led(it).reduce((sum, { epoch }) => sum + epoch.version, 0)
  const points = { inbox: [{ tenant: 'acme', clientId: 'm' }], retain: [{ tenant: 'acme', topic: 'a/b' }] }
  let first: SplitPointsPlugin['splitPoints'] = (service) => points[service as 'inbox'] ?? null
  install(n1, (service) => first(service))
  install(n2, async (service) => (service === 'dist' ? [{ tenant: 'acme', filter: 'a/#' }, { tenant: 'b' }] : []))
  const ofSecond = ['dist acme\0a/#\0', 'dist b']
  const all = [...ofSecond, 'inbox acme\0m\0', 'retain acme\x01a\x01b\x01']
  await until(it, () => starts().length === all.length)
  expect(starts()).toEqual(all)

  const settled = versions()
  first = (service) => {
    if (service === 'inbox') throw new Error('broken')
    return new Promise(() => {})
  }
  await it.world.run(70_000)
  expect([...failures].sort()).toEqual(['throw', 'timeout'])
  expect([starts(), versions()]).toEqual([all, settled])

  // The third node has not supplied its points yet, so no boundary may go.
  first = () => null
  let third: SplitPointsPlugin['splitPoints'] = () => [{ tenant: '' }]
  install(n3, (service) => third(service))
  await it.world.run(65_000)
  expect(starts()).toEqual(all)
  third = () => []
  await until(it, () => starts().length === ofSecond.length, 90_000)
  expect(starts()).toEqual(ofSecond)
})

const tenant = 'acme'
test.each<[SplitService, unknown, string]>([
  ['inbox', {}, 'expected an array or null'],
  ['inbox', [{ tenant }, 'a'], 'the point at index 1 is not an object'],
  ['inbox', new Array(1), 'is not an object'],
  ['inbox', [{ tenant: 'a/b' }], 'has no valid "tenant"'],
  ['inbox', [{ tenant, topic: 'a' }], 'has "topic", but may have only "tenant" and "clientId"'],
  ['delayed', [{ tenant, clientId: 'a' }], 'has "clientId", but may have only "tenant"'],
  ['inbox', [{ tenant, clientId: 'a\0b' }], 'has an invalid "clientId"'],
  ['inbox', [{ tenant, clientId: 7 }], 'has an invalid "clientId"'],
  ['dist', [{ tenant, filter: '$share/g/a' }], 'has an invalid "filter"'],
  ['retain', [{ tenant, topic: 'a/#' }], 'has an invalid "topic"'],
  ['retain', [{ tenant, topic: 'a'.repeat(600) }], 'is longer than 512 bytes'],
  ['retain', Array(257).fill({ tenant }), '257 points exceed the limit of 256'],
  ['retain', Array(40).fill({ tenant, topic: 'a'.repeat(400) }), 'bytes exceed the limit of 15000'],
])('invalid points for %s are rejected (%#)', (service, points, message) => {
  expect(() => splitKeysOf(service, points)).toThrow(message)
})
