import { expect, test } from 'vitest'
import { metadataOf } from '../../../src/cluster/member-metadata.ts'
import type { Address, UnderlayMember } from '../../../src/cluster/underlay/index.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { Protection } from '../../../src/rpc/protection.ts'
import { announcedBy, encryptionStatus, isLocalConnection } from '../../../src/runtime/link-encryption.ts'

const SECRET: Protection[] = ['secret', 'plain']

function member(name: string, host: string, protections?: string[], parent?: NodeId): UnderlayMember {
  const metadata = metadataOf({ name, version: '1', zone: null, roles: [], rpc: '7947', protections, parent })
  const address = `${host}:7946` as Address
  return { id: name as NodeId, incarnation: 1, stateIncarnation: 1, generation: 1, address, metadata, state: 'alive' }
}

const self = member('a', '10.0.0.1')
const worker = member('a/1', '10.0.0.1', SECRET, self.id)
const gossipOf = (...members: UnderlayMember[]) => ({
  self,
  members: () => members,
  member: (node: NodeId) => members.find(({ id }) => id === node) ?? null,
})

test.each<[Protection[], string[], string, string, string[]]>([
  [SECRET, SECRET, '10.0.0.2', 'secret', []],
  [SECRET, ['future', ...SECRET], '10.0.0.2', 'secret', []],
  [SECRET, ['plain'], '[::1]', 'local', []],
  [SECRET, ['plain'], '10.0.0.2', 'plain', ['off there']],
  [['plain'], SECRET, '10.0.0.2', 'plain', ['off on this node']],
  [SECRET, ['certificate'], '10.0.0.2', 'incompatible', ['only one side has rpc.tls']],
  [['certificate'], ['certificate'], '127.0.0.1', 'certificate', []],
  [['certificate', ...SECRET], ['certificate'], '10.0.0.2', 'certificate', ['remove rpc.encryption: mixed']],
])('a node with %j shows its link to one with %j at %s as %s', (own, announced, host, protection, warnings) => {
  expect(encryptionStatus(gossipOf(worker, member('b', host, announced)), own, true)).toEqual({
    links: [{ name: 'b', protection }],
    warnings: warnings.map((text) => expect.stringContaining(text)),
  })
})

test('links with the same cause share one warning', () => {
  const peers = [...'bcdefghijklm'].map((name) => member(name, '10.0.0.2', ['plain']))
  expect(encryptionStatus(gossipOf(...peers), ['plain'], false).warnings).toEqual([
    'The links to b, c, d, e, f, g, h, i, j, k and 2 more are not encrypted: set cluster.secret or rpc.tls on all nodes',
  ])
})

test('an unknown peer announces no protection', () => {
  const peer = member('b', '10.0.0.2', SECRET)
  expect([announcedBy(gossipOf(peer), peer.id), announcedBy(gossipOf(), peer.id)]).toEqual([SECRET, []])
})

test.each([
  ['b', '127.0.1.1', true],
  ['b', '10.0.0.1', false],
  ['b', 'fe80::1%eth0', false],
  ['b', undefined, false],
  ['a/1', '10.0.0.1', true],
  ['a/1', '192.0.2.1', false],
])('a connection from 10.0.0.1 to %s at %s is local: %s', (node, remoteAddress, expected) => {
  const gossip = gossipOf(worker, member('b', '10.0.0.1', SECRET))
  expect(isLocalConnection(gossip, node as NodeId, { localAddress: '10.0.0.1', remoteAddress })).toBe(expected)
})
