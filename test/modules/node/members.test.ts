import { expect, test } from 'vitest'
import type { Member } from '../../../src/cluster/member-list.ts'
import { identityOf, metadataOf, rpcAddressOf } from '../../../src/cluster/member-metadata.ts'
import { metadataBytes } from '../../../src/cluster/underlay/core/index.ts'
import type { Address, MemberRecord } from '../../../src/cluster/underlay/index.ts'
import { METADATA_BYTES_MAX } from '../../../src/cluster/underlay/index.ts'
import type { NodeId } from '../../../src/domain/ids.ts'
import { formatMembers } from '../../../src/features/cluster/cli/members.ts'

const NOW = Date.parse('2026-01-02T03:04:05Z')

function member(given: Partial<Member>): Member {
  return {
    name: 'n1',
    id: '0123456789abcdef' as NodeId,
    address: '10.0.0.1:7946',
    rpc: '10.0.0.1:7947',
    state: 'alive',
    since: new Date(NOW - 5_000).toISOString(),
    version: '0.1.0',
    zone: null,
    roles: ['mqtt', 'dist'],
    incarnation: 3,
    self: false,
    ...given,
  }
}

test('the table of members', () => {
  const members = [
    member({ self: true }),
    member({ name: 'a-longer-name', state: 'suspect', zone: 'eu', rpc: null, since: new Date(NOW).toISOString() }),
    member({ name: 'x', state: 'dead', since: new Date(NOW - 93_784_000).toISOString() }),
  ]
  expect(formatMembers({ cluster: { name: 'c', id: 'i' }, members }, NOW)).toBe(
    `cluster c (i): 3 known, 1 alive, * is the responding node
NAME           ID        STATE    SINCE  ADDRESS        RPC            VERSION  ZONE  ROLES      INCARNATION
n1*            01234567  alive    5s     10.0.0.1:7946  10.0.0.1:7947  0.1.0    -     mqtt,dist  3
a-longer-name  01234567  suspect  0s     10.0.0.1:7946  -              0.1.0    eu    mqtt,dist  3
x              01234567  dead     1d2h   10.0.0.1:7946  10.0.0.1:7947  0.1.0    -     mqtt,dist  3
`,
  )
  expect(formatMembers({ cluster: { name: 'c', id: null }, members: [] }, NOW)).toMatch(/^cluster c \(not formed yet/)
})

test.each([
  [0, '0s'],
  [61_000, '1m1s'],
  [3_600_000, '1h0m'],
  [-5_000, '0s'],
])('%d ms are %s', (ms, text) => {
  const members = [member({ since: new Date(NOW - ms).toISOString() })]
  expect(formatMembers({ cluster: { name: 'c', id: 'i' }, members }, NOW)).toContain(` ${text} `)
})

const record = (metadata: ReadonlyMap<string, string>, address = '10.0.0.1:7946'): MemberRecord => {
  return { id: 'h' as NodeId, incarnation: 1, generation: 1, address: address as Address, metadata }
}

test('member metadata round-trips, and its largest form fits', () => {
  const identity = { name: 'n', version: '1', zone: 'z', roles: ['mqtt', 'dist'], rpc: '7947' }
  expect(identityOf(record(metadataOf(identity)))).toEqual(identity)
  const bare = { name: 'n', version: '', zone: null, roles: [], rpc: null }
  expect(identityOf(record(metadataOf(bare)))).toEqual(bare)
  expect(identityOf(record(new Map()))).toEqual({ ...bare, name: 'h' })
  const longest = {
    name: '\u{1f426}'.repeat(64),
    version: '10.20.30-beta.1+01234567',
    zone: 'z'.repeat(64),
    roles: ['mqtt', 'dist', 'inbox', 'retain'],
    rpc: `[${'f'.repeat(39)}]:65535`,
  }
  expect(metadataBytes(metadataOf(longest))).toBeLessThanOrEqual(METADATA_BYTES_MAX)
})

test('an RPC port without a host uses the gossip host', () => {
  const told = (rpc: string) => metadataOf({ name: '', version: '', zone: null, roles: [], rpc })
  expect(rpcAddressOf(record(told('7947')))).toBe('10.0.0.1:7947')
  expect(rpcAddressOf(record(told('7947'), '[fd00::1]:1'))).toBe('[fd00::1]:7947')
  expect(rpcAddressOf(record(told('10.0.0.9:1')))).toBe('10.0.0.9:1')
  expect(rpcAddressOf(record(new Map()))).toBeNull()
})
