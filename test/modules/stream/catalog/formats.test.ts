import { expect, test } from 'vitest'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import { parseStreamInbox, streamInbox } from '../../../../src/domain/stream-inbox.ts'
import { type CatalogRecord, decodeRecord, encodeRecord } from '../../../../src/stream/catalog/records.ts'
import { parseStreamDefinition } from '../../../../src/stream/definition.ts'

const RECORD: CatalogRecord = {
  ...parseStreamDefinition('acme' as TenantId, 's', { filters: ['a/#'], retentionBytes: '10Gi' }),
  id: 'abcdef012345',
  version: 2,
  createdMs: 5,
  state: 'starting',
  declaredBy: ['n1' as NodeId],
  removedFilters: ['b'],
  restoredFrom: 'old',
}

test('the stored record and the receiver name of its routes are frozen', () => {
  const frozen =
    '{"tenant":"acme","name":"s","id":"abcdef012345","version":2,"createdMs":5,"state":"starting","filters":["a/#"],"retentionMs":604800000,"retentionBytes":10737418240,"partitions":1,"declaredBy":["n1"],"removedFilters":["b"],"restoredFrom":"old"}'
  expect(Buffer.from(encodeRecord(RECORD)).toString()).toBe(frozen)
  expect(decodeRecord(Buffer.from(frozen))).toEqual(RECORD)
  for (const text of ['{', '{}', frozen.replace('starting', 'paused')])
    expect(decodeRecord(Buffer.from(text))).toBeNull()
  expect(streamInbox(RECORD)).toBe('\u0001ts/abcdef012345/1')
  expect(parseStreamInbox('\u0001ts/abcdef012345/1')).toEqual({ name: 's', id: 'abcdef012345', partitions: 1 })
})
