import { expect, test } from 'vitest'
import type { Agent, AgentMember, Overlay } from '../../../src/cluster/overlay/index.ts'
import type { MemberRecord, Metadata, UnderlayNotice, UnderlayPort } from '../../../src/cluster/underlay/index.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { ServiceInstance } from '../../../src/rpc/index.ts'
import { OverlayRegistry } from '../../../src/rpc/registry/overlay-registry.ts'

const own: ServiceInstance = {
  service: 'dist',
  id: 'n1.7',
  node: 'n1' as NodeId,
  address: '10.0.0.1:7947',
  version: '1.2.3',
  tags: ['zone=a', 'big'],
  reference: 'mqtt-1:1883',
  weight: 2,
  draining: false,
  load: 0.5,
}

/** Creates a fake overlay with one agent per name, and a fake underlay with two nodes. */
function world() {
  const members = new Map<string, Map<string, Metadata>>()
  const watchers = new Set<() => void>()
  const join = (agent: string, node: string, metadata: Metadata | null) => {
    const group = members.get(agent) ?? new Map<string, Metadata>()
    members.set(agent, group)
    if (metadata === null) group.delete(node)
    else group.set(node, metadata)
    for (const watcher of watchers) watcher()
  }
  const agent = (name: string) =>
    ({
      join: (metadata: Metadata) => join(name, 'n1', metadata),
      leave: () => join(name, 'n1', null),
      members: () =>
        [...(members.get(name) ?? [])].map(([node, metadata]) => ({ host: node, metadata }) as AgentMember),
      watch: (watcher: () => void) => {
        watchers.add(watcher)
        return () => watchers.delete(watcher)
      },
    }) as unknown as Agent
  const addresses: Record<string, string> = { n1: '10.0.0.1:7946', n2: '10.0.0.2:7946' }
  const record = (node: string): MemberRecord | null =>
    addresses[node] === undefined
      ? null
      : ({ id: node, address: addresses[node], metadata: new Map([['rpc', '7947']]) } as unknown as MemberRecord)
  let listener: (notice: UnderlayNotice) => void = () => {}
  const underlay = {
    self: record('n1')!,
    member: record,
    on: (given: typeof listener) => {
      listener = given
      return () => {
        listener = () => {}
      }
    },
  } as unknown as UnderlayPort
  const registry = new OverlayRegistry({ agent } as unknown as Overlay, underlay)
  return {
    registry,
    join,
    moves: (node: string, address: string) => {
      addresses[node] = address
      const host = { ...record(node)!, state: 'alive', stateIncarnation: 1 } as const
      listener({ type: 'changed', host, previous: host })
    },
  }
}

test('an announced instance is found, and the list is cached until it changes', () => {
  const { registry } = world()
  expect(registry.instances('dist')).toEqual([])
  registry.announce(own)
  expect(registry.instances('dist')).toEqual([own])
  expect(registry.instances('dist')).toBe(registry.instances('dist'))
  const changed = { ...own, draining: true, tags: [], reference: null }
  registry.announce(changed)
  expect(registry.instances('dist')).toEqual([changed])
  expect(registry.instances('inbox')).toEqual([])
})

test('an instance takes its address from its node', () => {
  const { registry, join, moves } = world()
  join('dist', 'n2', new Map([['id', 'n2.1']]))
  const found = { service: 'dist', id: 'n2.1', node: 'n2', address: '10.0.0.2:7947', version: '' }
  expect(registry.instances('dist')).toEqual([
    { ...found, tags: [], reference: null, weight: 1, draining: false, load: 0 },
  ])
  moves('n2', '10.0.0.3:7946')
  expect(registry.instances('dist')[0]!.address).toBe('10.0.0.3:7947')
})

test('invalid metadata is skipped or replaced by defaults', () => {
  const { registry, join } = world()
  join('dist', 'n2', new Map())
  join('dist', 'gone', new Map([['id', 'x']]))
  expect(registry.instances('dist')).toEqual([])
  const odd: [string, string][] = [
    ['id', 'x'],
    ['weight', '-1'],
    ['load', 'much'],
    ['draining', '1'],
  ]
  join('dist', 'n2', new Map(odd))
  expect(registry.instances('dist')).toMatchObject([{ weight: 1, load: 0, draining: false }])
})
