// Stored data and other nodes depend on these hash results, so the expected values must never change.

import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { digestOf } from '../../../../src/cluster/underlay/core/bootstrap.ts'
import type { GroupMember } from '../../../../src/dist/contract.ts'
import { mix } from '../../../../src/dist/match/arena.ts'
import { pickMember } from '../../../../src/dist/shared-selection.ts'
import type { InboxId, NodeId } from '../../../../src/domain/ids.ts'
import { rendezvous as pickInbox } from '../../../../src/inbox/groups/store/rendezvous.ts'
import { hashClaim, Rendezvous } from '../../../../src/mqtt/client-registry/hash.ts'
import { pickLocalMember } from '../../../../src/mqtt/routing/groups/shared-selection.ts'
import type { LocalGroup } from '../../../../src/mqtt/routing/lookup/local-table.ts'
import type { ServiceInstance } from '../../../../src/rpc/registry/contract.ts'
import { rendezvous as pickInstance } from '../../../../src/rpc/registry/rendezvous.ts'

const KEYS = ['', 'é', '😀', 'x'.repeat(300), ...Array.from({ length: 36 }, (_, i) => `client-${i}`)]
const NAMES = ['a', 'b', 'c', 'd', 'e']

function groupMember(publisherKey: string): string {
  const members: GroupMember[] = [
    { kind: 'node', node: 'a', count: 1 },
    { kind: 'node', node: 'b', count: 3 },
    { kind: 'inbox', inbox: 'c' as InboxId, incarnation: 1 },
  ]
  const options = { ordered: true, publisherKey, random: seededRandom(1), localNode: 'a', creditOf: () => 1 }
  const member = pickMember(members, options)!
  return member.kind === 'node' ? member.node : member.inbox
}

function localMember(publisher: string, suspendedIds: string[]): string {
  const members = NAMES.map((clientId) => ({ subscriber: { clientId } }))
  const suspended = new Set(
    members.map(({ subscriber }) => subscriber).filter(({ clientId }) => suspendedIds.includes(clientId)),
  )
  return pickLocalMember({ ordered: true, members, suspended } as unknown as LocalGroup, publisher, false)!.subscriber
    .clientId
}

function inbox(publisher: string, names: string[]): string {
  return pickInbox(
    publisher,
    names.map((name) => ({ inbox: name })),
  ).inbox
}

const INSTANCES = NAMES.map((id, weight) => ({ id, weight }) as ServiceInstance)

test.each<[string, (key: string) => string | null, string]>([
  ['a cluster-wide ordered group', groupMember, 'bbbbbccbacacbbabbbccaabcbccbcbbbbbaacbbb'],
  ["a node's ordered group", (key) => localMember(key, []), 'cbeaeeaebaccbbdcaaacdccdcaececedecddcdbc'],
  [
    "a node's ordered group with suspended members",
    (key) => localMember(key, ['a', 'd']),
    'cbeceebebbccbbccbeccbcceccececeeecbbcbbc',
  ],
  [
    "a node's ordered group with all members suspended",
    (key) => localMember(key, NAMES),
    'cbeaeeaebaccbbdcaaacdccdcaececedecddcdbc',
  ],
  ['a persistent ordered group', (key) => inbox(key, NAMES), 'aaacbadebcaadaacedbccebecabdcecdebcaeccd'],
  ['the client registry', (key) => new Rendezvous(NAMES).ownerOf(key), 'bbedccbdeddabbdecedabbaaeebbbcebeadbdcde'],
  ['redirection by weight', (key) => pickInstance(INSTANCES, key)!.id, 'dedddcecbedebbebdeeececbcebceededdedeeee'],
])('rendezvous hashing for %s', (_, pick, expected) => {
  expect(KEYS.map(pick).join('')).toBe(expected)
})

test('of two inboxes with the same hash, the smaller name wins in any order', () => {
  expect([inbox('p', ['5c2gm9l', '8zipcjo']), inbox('p', ['8zipcjo', '5c2gm9l'])]).toEqual(['5c2gm9l', '5c2gm9l'])
})

test.each([
  ['an empty claim', hashClaim('', 0), 2872998923],
  ['a claim', hashClaim('é😀', 2 ** 45 + 7), 85309143],
  ['no node ids', digestOf([]), 2166136261],
  ['node ids', digestOf(['é', '', 'h1'] as NodeId[]), 332484149],
  ['two zeros', mix(0, 0), 0],
  ['two integers', mix(-5, 2 ** 31), -178162685],
])('the hash of %s', (_, hash, expected) => {
  expect(hash).toBe(expected)
})
