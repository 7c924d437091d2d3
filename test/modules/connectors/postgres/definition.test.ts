import { expect, test } from 'vitest'
import { inspectConfig } from '../../../../src/config/index.ts'
import {
  maskSecrets,
  parseDefinition,
  redactDefinition,
  restoreDefinition,
} from '../../../../src/connectors/definition.ts'

const url = 'postgres://mqtt:p%40ssword@127.0.0.1/main?sslmode=require'
const parse = (rule: object, rest: object = {}) =>
  parseDefinition({ type: 'postgres', url, out: [{ filter: '#', table: 't', ...rule }], ...rest })

test.each([
  [{ a: 'topic[1]', B: 'payload.x' }],
  ['a: topic[1], B: payload.x'],
  ['{"a": "topic[1]", "B": "payload.x"}'],
  ['a: topic[1]\n\nB: payload.x\n'],
])('columns can be written as %j, and survive storage', (columns) => {
  const definition = parse({ columns })
  expect(definition.out).toMatchObject([{ columns: { a: 'topic[1]', B: 'payload.x' } }])
  expect(restoreDefinition(JSON.parse(JSON.stringify(definition)))).toEqual(definition)
})

test.each([
  [{ table: 'site_{topic[1]}' }, {}, 'out.0.table: must be TABLE or SCHEMA.TABLE'],
  [{ table: 'a.b.c' }, {}, 'out.0.table'],
  [{ table: 'é'.repeat(32) }, {}, 'out.0.table'],
  [{ columns: {} }, {}, 'out.0.columns: must have 1 to 256 columns'],
  [{ columns: ['a'] }, {}, 'out.0.columns: must be a mapping'],
  [{ columns: 'a: id, a: time' }, {}, 'out.0.columns: must be a mapping of distinct names'],
  [{ columns: { a: { topic: null } } }, {}, 'out.0.columns: must be a mapping'],
  [{ columns: { a: 'clientid' } }, {}, 'out.0.columns.a: must be one of id, time, tenant, clientId'],
  [{ columns: { a: 'payload.a..b' } }, {}, 'out.0.columns.a'],
  [{ columns: { a: 'constructor' } }, {}, 'out.0.columns.a'],
  [{}, { events: { types: ['client.*'] } }, 'events.table: is required'],
  [{}, { events: { types: ['client.*'], table: 't' } }, 'events.table: must differ'],
  [{}, { events: { types: ['client.*'], table: 'e', columns: { a: 'topic' } } }, 'events.columns.a'],
  [{}, { url: `${url}&sslrootcert=ca.pem` }, 'url: may have only sslrootcert=system'],
  [{}, { url: 'postgres://mqtt@%2Fdirectory/main' }, 'url: must name one host'],
])('the rule %j with %j is refused', (rule, rest, problem) => {
  expect(() => parse(rule, rest)).toThrow(problem)
})

test('the password is masked and kept by an update, while errors still name the user and the table', () => {
  const definition = parse({})
  const shown = redactDefinition(definition)
  expect(JSON.stringify(shown)).not.toContain('%40ssword')
  expect(parseDefinition(shown, definition)).toEqual(definition)
  expect(maskSecrets(definition, 'mqtt_data required p@ssword p%40ssword')).toBe('mqtt_data required ******** ********')
})

test.each([
  ['sslmode=verify-ca', 'sslmode=verify-ca without tls.ca'],
  ['sslmode=disable&sslaccept=strict', 'sslaccept=strict, which excludes'],
  ['sslsni=1', 'sslsni, but does not require TLS'],
  ['channelBinding=prefer', 'channel_binding, but does not require TLS'],
  ['connect_timeout=5', 'connect_timeout, which has no effect'],
  ['schema=public', 'schema, which has no effect'],
])('%s is a warning, so that a node with a released configuration starts', (query, warning) => {
  const weak = `postgres://u@127.0.0.1/d?${query}`
  const settings = [
    ...['type=postgres', `url=${weak}`, 'events.types=client.*', 'events.table=e'].map(
      (each) => `connectors.db.${each}`,
    ),
    ...['auth=postgres', `authPostgres.url=${weak}`, 'authPostgres.loginQuery=SELECT $1'].map(
      (each) => `plugins.${each}`,
    ),
  ]
  const machine = { hostName: 'box', memoryBytes: 4e9, cores: 4 }
  const { problems, warnings } = inspectConfig({ file: null, settings, environment: {}, machine })
  expect(problems).toEqual([])
  for (const key of ['connectors.db', 'plugins.authPostgres'])
    expect(warnings).toContainEqual(expect.stringContaining(`${key}.url: has ${warning}`))
})
