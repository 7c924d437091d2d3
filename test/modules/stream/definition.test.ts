import { expect, test } from 'vitest'
import type { NodeId, TenantId } from '../../../src/domain/ids.ts'
import { redefined } from '../../../src/stream/catalog/changes.ts'
import type { CatalogRecord } from '../../../src/stream/catalog/records.ts'
import { checkedStreamDefinition, parseStreamDefinition } from '../../../src/stream/definition.ts'

const tenant = 'acme' as TenantId
const parse = (input: unknown, name = 's') => parseStreamDefinition(tenant, name, input)
const RECORD: CatalogRecord = {
  ...parse({ filters: ['a/#'] }),
  id: 'abcdef012345',
  version: 2,
  createdMs: 5,
  state: 'starting',
  declaredBy: ['n1' as NodeId],
  removedFilters: ['b'],
  restoredFrom: 'old',
}

test('a definition gets defaults, accepts units, and drops repeated filters', () => {
  const defaults = { tenant, name: 's', retentionMs: 604_800_000, retentionBytes: 2 ** 50, partitions: 1 }
  expect(parse({ filters: ['a', '$presence/#', 'a'] })).toEqual({ ...defaults, filters: ['a', '$presence/#'] })
  const given = parse({ filters: ['a,b', ' c '], retentionMs: '1h', retentionBytes: '2Mi', partitions: 4 })
  expect(given).toMatchObject({ filters: ['a,b', ' c '], retentionMs: 3_600_000, retentionBytes: 2 ** 21 })
  expect(checkedStreamDefinition({ ...RECORD, ...given })).toEqual(given)
  expect(parseStreamDefinition(tenant, 's', { retentionMs: 1_000 }, given)).toEqual({ ...given, retentionMs: 1_000 })
})

test.each([
  [null, 'must be a mapping'],
  [{}, 'filters: is required'],
  [{ filters: [7, {}] }, 'filters: must be'],
  [{ filters: ['a/#/b'] }, '"a/#/b" is not a valid topic filter'],
  [{ filters: ['\ud800'] }, 'is not a valid topic filter'],
  [{ filters: ['$share/g/a'] }, 'must not begin with $share'],
  [{ filters: ['$stream/s'] }, 'must not begin with $stream'],
  [{ filters: ['$delayed/#'] }, 'must not begin with $delayed'],
  [{ filters: Array.from({ length: 33 }, (_, at) => `${at}`) }, 'at most 32 items'],
  [{ filters: ['a'.repeat(8_192)] }, 'at most 8192 bytes'],
  [{ filters: ['a'], retentionMs: 0 }, 'retentionMs: must be'],
  [{ filters: ['a'], retentionMs: '1M' }, '1M is ambiguous'],
  [{ filters: ['a'], partitions: 65 }, 'partitions: must be'],
  [{ filters: ['a'], retention: '1d' }, '"retention": unknown key'],
  [{ filters: ['a'], tenant: 'other' }, 'but the request is for tenant "acme"'],
])('the definition %# is refused', (input, cause) => {
  expect(() => parse(input)).toThrow(cause)
})

test.each(['', '..', 'a/b', 'a@b', 'a'.repeat(65)])('the name %j is refused', (name) => {
  expect(() => parse({ filters: ['a'] }, name)).toThrow('is not a valid stream name')
})

test('unfinished updates remember a bounded number of removed filters', () => {
  let record = RECORD
  for (let at = 0; at < 20; at++) record = redefined(record, parse({ filters: [`${at}/${'x'.repeat(8_000)}`] }))
  expect(record.removedFilters.map((filter) => filter.slice(0, 2))).toEqual(['18', '17'])
})
