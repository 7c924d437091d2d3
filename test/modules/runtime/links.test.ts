import { expect, test } from 'vitest'
import type { Address, UnderlayMember, UnderlayNotice, UnderlayPort } from '../../../src/cluster/underlay/index.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { LinkKind, LinkState, Peers } from '../../../src/rpc/index.ts'
import { syncPeersWithMembership } from '../../../src/runtime/links.ts'

const id = (name: string) => name as NodeId

function host(
  name: string,
  state: UnderlayMember['state'],
  rpc: string | null = '7947',
  version = '0.8.0',
): UnderlayMember {
  const metadata = new Map(rpc === null ? [] : [['rpc', rpc]]).set('version', version)
  const address = '10.0.0.1:7946' as Address
  return { id: id(name), incarnation: 1, stateIncarnation: 1, generation: 1, address, metadata, state }
}

/** A fake underlay and fake peers that record their calls. */
function world(members: UnderlayMember[] = []) {
  const told: string[] = []
  let notice: ((notice: UnderlayNotice) => void) | null = null
  let link: ((node: NodeId, kind: LinkKind, state: LinkState) => void) | null = null
  const underlay = {
    members: () => members,
    on: (listener: typeof notice) => {
      notice = listener
      return () => {
        notice = null
      }
    },
    probeNext: (node: NodeId) => told.push(`probe ${node}`),
  } as unknown as UnderlayPort
  const peers = {
    join: ({ node, address }) => told.push(`join ${node} ${address}`),
    alive: (node) => told.push(`alive ${node}`),
    restarted: (node) => told.push(`restarted ${node}`),
    forget: (node) => told.push(`forget ${node}`),
    refuse: (node) => told.push(`refuse ${node}`),
    watchLinks: (watcher) => {
      link = watcher
      return () => {
        link = null
      }
    },
  } as Partial<Peers> as Peers
  const end = syncPeersWithMembership(underlay, peers)
  return {
    told: () => told.splice(0),
    hear: (heard: UnderlayNotice) => notice?.(heard),
    link: (node: string, state: LinkState) => link?.(id(node), 'raft', state),
    end,
  }
}

test('existing members become peers', () => {
  const { told } = world([host('a', 'alive'), host('b', 'dead', '10.0.0.9:1'), host('c', 'left')])
  expect(told()).toEqual(['join a 10.0.0.1:7947', 'alive a', 'join b 10.0.0.9:1'])
})

test('membership changes are passed to the peers', () => {
  const { told, hear } = world()
  hear({ type: 'joined', host: host('a', 'alive', null) })
  expect(told()).toEqual(['alive a'])
  hear({ type: 'changed', host: host('a', 'alive'), previous: host('a', 'alive', null) })
  expect(told()).toEqual(['join a 10.0.0.1:7947', 'alive a'])
  hear({ type: 'suspect', host: host('a', 'suspect'), by: id('b') })
  hear({ type: 'dead', host: host('a', 'dead'), by: id('b') })
  expect(told()).toEqual([])
  hear({ type: 'restarted', host: host('a', 'alive', '7000'), previous: host('a', 'dead') })
  expect(told()).toEqual(['join a 10.0.0.1:7000', 'restarted a', 'alive a'])
  hear({ type: 'alive', host: host('a', 'alive', '7000'), previous: host('a', 'dead') })
  expect(told()).toEqual(['join a 10.0.0.1:7000', 'alive a'])
  hear({ type: 'left', host: host('a', 'left') })
  hear({ type: 'forgotten', host: host('b', 'dead') })
  expect(told()).toEqual(['forget a', 'forget b'])
  hear({ type: 'stalled', lateMs: 5 })
  expect(told()).toEqual([])
})

test('a member of a release before 0.8.0 is refused until it is upgraded', () => {
  const old = host('a', 'alive', '7947', '0.7.0')
  const { told, hear } = world([old, host('b', 'alive', '7947', '')])
  expect(told()).toEqual(['refuse a', 'refuse b'])
  hear({ type: 'restarted', host: host('a', 'alive'), previous: old })
  expect(told()).toEqual(['join a 10.0.0.1:7947', 'restarted a', 'alive a'])
})

test('a broken link triggers a probe, until the sync is stopped', () => {
  const { told, hear, link, end } = world()
  for (const state of ['connecting', 'open', 'refused', 'idle'] as const) link('a', state)
  expect(told()).toEqual([])
  link('a', 'waiting')
  expect(told()).toEqual(['probe a'])
  end()
  link('a', 'waiting')
  hear({ type: 'left', host: host('a', 'left') })
  expect(told()).toEqual([])
})
