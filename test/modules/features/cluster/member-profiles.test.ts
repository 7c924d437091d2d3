import { expect, test } from 'vitest'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { decodeProfile, encodeProfile } from '../../../../src/runtime/settings/profiles.ts'

test('the stored form of a profile is frozen', () => {
  const node = { name: 'n1', address: '10.0.0.1:7946', version: '1.0.0', zone: null, roles: ['mqtt'] }
  const text = '{"name":"n1","address":"10.0.0.1:7946","version":"1.0.0","zone":null,"roles":["mqtt"]}'
  expect(Buffer.from(encodeProfile(node)).toString()).toBe(text)
  expect(decodeProfile(Buffer.from(text))).toEqual(node)
  const worker = { ...node, zone: 'a', parent: 'p' as NodeId }
  expect(decodeProfile(encodeProfile(worker))).toEqual(worker)
})

test.each(['', 'null', '{}', '{"name":"n","address":"a","version":"v","roles":"mqtt"}', '{"name":1,"roles":[]}'])(
  'the malformed profile %j is ignored',
  (text) => expect(decodeProfile(Buffer.from(text))).toBeNull(),
)
