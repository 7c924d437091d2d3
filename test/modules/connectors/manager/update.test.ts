import { expect, test } from 'vitest'
import { MASK } from '../../../../src/base/text/redaction.ts'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import { parseFormerRules, redactRules } from '../../../../src/connectors/manager/former-rules.ts'
import { DEFAULT_TENANT as TENANT } from '../../../../src/domain/ids.ts'
import { FakeCluster } from './cluster.ts'

const HOOK = { type: 'http', url: 'http://127.0.0.1:1/a', out: [{ filter: 'a/#' }] }
const BRIDGE = { type: 'mqtt', url: 'mqtt://127.0.0.1:1', out: [{ filter: 'a/#' }], in: [{ filter: 'in/#' }] }
const LAKE = { type: 'kafka', brokers: ['127.0.0.1:1'], out: [{ filter: 'a/#', topic: 'a', headers: ['k: hush'] }] }
const EVENTS = { types: ['client.*'], topic: 'events' }

async function created(definition: object, queued: number) {
  const cluster = new FakeCluster()
  const control = cluster.start('n1')
  await control.create(TENANT, 'c', definition)
  await cluster.run()
  cluster.queued = queued
  return { cluster, control, update: (changes: object) => control.update(TENANT, 'c', { ...definition, ...changes }) }
}

test.each<[object, object, number, string[]]>([
  [HOOK, { url: 'http://127.0.0.1:1/b' }, 0, []],
  [HOOK, { timeoutMs: 500 }, 20, []],
  [
    HOOK,
    { url: 'http://127.0.0.1:1/b', headers: ['K: hush'] },
    20,
    ['url, headers changed: the backlog (messages: 20)'],
  ],
  [HOOK, { backlog: { messagesMax: 5, whenFull: 'dropOldest' } }, 20, ['oldest messages are dropped']],
  [BRIDGE, { out: [{ filter: 'b/#' }] }, 20, ['out changed', 'is still sent by that mapping']],
  [BRIDGE, { out: [{ filter: 'a/#', remotePrefix: 'x/' }] }, 20, ['out changed']],
  [BRIDGE, { clientId: 'other' }, 0, ['another remote session']],
  [BRIDGE, { in: [] }, 0, ['in changed']],
  [{ ...LAKE, in: [{ topic: 'in' }] }, { groupId: 'other' }, 0, ['another consumer group']],
])('%j updated with %j and a backlog of %i warns %j', async (definition, changes, queued, expected) => {
  const { cluster, update } = await created(definition, queued)
  const { warnings } = await update(changes)
  expect(warnings).toEqual(expected.map((text) => expect.stringContaining(text)))
  expect(cluster.warnings).toHaveLength(Math.min(expected.length, 1))
})

test('the runner gets the removed rules and events, newest first, and the API does not show them', async () => {
  const { cluster, control, update } = await created({ ...LAKE, events: EVENTS }, 20)
  await update({ out: [{ filter: 'b/#', topic: 'b' }] })
  const view = await update({ out: [{ filter: 'c/#', topic: 'c' }], events: {} })
  await control.setPaused(TENANT, 'c', true)
  await control.setPaused(TENANT, 'c', false)
  await cluster.run()
  expect([...cluster.runners][0]!.connector.formerDefinitions).toMatchObject([
    { out: [{ topic: 'b' }], events: EVENTS },
    { out: LAKE.out, events: { topic: null } },
  ])
  expect(JSON.stringify([view, control.known()])).not.toContain('hush')
})

test('the old runner stops before messages of a new filter can reach it', async () => {
  const { cluster, update } = await created(BRIDGE, 0)
  cluster.hasInboxQuorum = false
  await expect(update({ out: [{ filter: 'b/#' }] })).rejects.toThrow('not in effect yet')
  await cluster.run()
  expect(cluster.runners.size).toBe(0)
})

test('a configuration file that redirects a backlog logs a warning', async () => {
  const { cluster } = await created(HOOK, 20)
  cluster.start('n2', { c: { ...HOOK, url: 'http://127.0.0.1:1/b' } })
  await cluster.run()
  expect(cluster.warnings).toEqual(['Connector update affects queued messages'])
})

test('removed rules in a backup are masked on request, and can change nothing but the rules', () => {
  const definition = parseDefinition(LAKE)
  const masked = JSON.stringify(redactRules({ out: definition.out }, definition))
  expect([masked.includes('hush'), masked.includes(MASK)]).toEqual([false, true])
  expect(JSON.stringify(parseFormerRules(`[${masked}]`, definition))).toBe(`[${masked}]`)
  const json = JSON.stringify([{ out: definition.out, brokers: ['127.0.0.1:2'] }])
  expect(parseFormerRules(json, definition)).toEqual([{ out: definition.out }])
  for (const invalid of ['{', '{}', '[1]', '[{"out":7}]']) expect(parseFormerRules(invalid, definition)).toBeNull()
})
