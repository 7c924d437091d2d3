import { describe, expect, test } from 'vitest'
import type { NodeId } from '../../../../src/domain/ids.ts'
import type { ServiceInstance } from '../../../../src/rpc/registry/contract.ts'
import { EVERY_TENANT, ServiceDirectory } from '../../../../src/rpc/registry/directory.ts'
import { rendezvous } from '../../../../src/rpc/registry/rendezvous.ts'

const instance = (id: string, more: Partial<ServiceInstance> = {}): ServiceInstance => ({
  service: 'mqtt',
  id,
  node: `node-${id}` as NodeId,
  address: '127.0.0.1:7947',
  version: '1.0.0',
  tags: [],
  reference: `${id}:1883`,
  weight: 1,
  draining: false,
  load: 0,
  ...more,
})

const count = <T>(values: T[]) => {
  const counts = new Map<T, number>()
  for (const value of values) counts.set(value, (counts.get(value) ?? 0) + 1)
  return counts
}
const keys = Array.from({ length: 10_000 }, (_, i) => `client-${i}`)

describe('rendezvous', () => {
  test('distributes keys by weight', () => {
    const instances = [instance('a'), instance('b', { weight: 2 }), instance('c', { weight: 0 })]
    const shares = count(keys.map((key) => rendezvous(instances, key)!.id))
    expect(shares.get('a')! / keys.length).toBeCloseTo(1 / 3, 1)
    expect(shares.get('b')! / keys.length).toBeCloseTo(2 / 3, 1)
    expect(shares.has('c')).toBe(false)
  })

  test('moves only the keys of a removed instance, regardless of instance order', () => {
    const all = ['a', 'b', 'c', 'd', 'e'].map((id) => instance(id))
    const left = all.filter((each) => each.id !== 'c').reverse()
    for (const key of keys) {
      const before = rendezvous(all, key)!.id
      if (before !== 'c') expect(rendezvous(left, key)!.id).toBe(before)
    }
  })

  test('matches the results of other releases', () => {
    const all = ['a', 'b', 'c'].map((id) => instance(id))
    const answers = ['t1/x', 't1/y', 't2/x', 'ä', '', 'q', 'r', 's'].map((key) => rendezvous(all, key)!.id)
    expect(answers.join('')).toBe('bcaacbbc')
  })
})

test('the rule with the longest prefix wins, and the default rule comes last', () => {
  const directory = new ServiceDirectory({ instances: () => [] }, 'mqtt')
  const tagFor = (tenant: string) => directory.ruleFor(tenant)?.tag ?? null
  expect(tagFor('acme')).toBeNull()
  for (const prefix of ['acme', 'acme-test', EVERY_TENANT]) {
    directory.set({ prefix, tag: `of ${prefix}`, otherwise: 'any' })
  }
  expect(['acm', 'acme', 'acme-te', 'acme-test-1'].map(tagFor)).toEqual(['of *', 'of acme', 'of acme', 'of acme-test'])
  expect(directory.rules.map(({ prefix }) => prefix)).toEqual(['*', 'acme', 'acme-test'])
  directory.set({ prefix: 'acme', tag: 'other', otherwise: 'none' })
  directory.unset(EVERY_TENANT)
  expect(['acm', 'acme'].map(tagFor)).toEqual([null, 'other'])
})

test('clients go to an instance that has the tag, is not draining and has a Server Reference', () => {
  const tags = ['gold']
  const instances = [
    ...[instance('a'), instance('b', { tags }), instance('c', { tags }), instance('d', { tags, reference: null })],
    ...[instance('e', { tags, draining: true }), instance('f', { tags, weight: 0 })],
  ]
  const directory = new ServiceDirectory({ instances: (service) => (service === 'mqtt' ? instances : []) }, 'mqtt')
  expect(directory.tagged('gold').map(({ id }) => id)).toEqual(['b', 'c', 'd'])
  expect(new Set(keys.slice(0, 50).map((key) => directory.byKey('gold', key)!.id))).toEqual(new Set(['b', 'c']))
  expect(directory.byKey('silver', 'client')).toBeNull()
})
