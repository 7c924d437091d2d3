import { expect, test } from 'vitest'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import { fieldsOf } from '../../../../src/connectors/manager/file-rules.ts'
import { gatesOfRecord, toStoredJson } from '../../../../src/connectors/manager/records.ts'
import { hasDerivedSession } from '../../../../src/connectors/mqtt/client-id.ts'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { digestField } from '../../../../src/kv/files/records.ts'

const bridge = (options: object) =>
  parseDefinition({ type: 'mqtt', url: 'mqtt://127.0.0.1:1', in: [{ filter: 'a' }], ...options })
const digestOf = (options: object) =>
  fieldsOf({ tenant: DEFAULT_TENANT, name: 'b', definition: bridge(options) }).definition

test('a bridge without cleanSession is stored as in 0.8.0', () => {
  const definition = bridge({})
  expect(toStoredJson(definition)).not.toContain('cleanSession')
  expect(gatesOfRecord({ definition })).toEqual([])
  expect(digestOf({})).toBe(digestField({ ...JSON.parse(toStoredJson(definition)), backlog: {} }))
})

test('cleanSession needs its gate, and leaves no remote session to restore', () => {
  const definition = bridge({ cleanSession: true })
  expect(toStoredJson(definition)).toContain('"cleanSession":true')
  expect(gatesOfRecord({ definition })).toEqual(['clean-bridges'])
  expect(digestOf({ cleanSession: true })).not.toBe(digestOf({}))
  expect([definition, bridge({})].map(hasDerivedSession)).toEqual([false, true])
})
