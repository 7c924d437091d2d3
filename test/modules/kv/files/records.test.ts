import { expect, test } from 'vitest'
import { allRecords, encodeFileRecord, sectionOf, valuesInForce } from '../../../../src/kv/files/records.ts'
import { MetaState } from '../../../../src/kv/meta/state.ts'

test('all nodes list the stored values in one order, however they received them', () => {
  const value = encodeFileRecord({ value: { limit: 1 }, origins: {}, files: {}, waiting: {} })
  for (const received of [
    ['replicas', 'tenants'],
    ['tenants', 'replicas'],
  ]) {
    const state = new MetaState()
    for (const kind of received)
      state.apply({ type: 'setting', setting: { section: sectionOf(kind), name: 'a', value, revision: 1 } } as never)
    expect(valuesInForce(state).map(({ kind }) => kind)).toEqual(['replicas', 'tenants'])
    expect([...allRecords(state)].map(({ kind }) => kind)).toEqual(['replicas', 'tenants'])
  }
})
