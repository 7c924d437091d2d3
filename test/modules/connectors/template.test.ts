import { expect, test } from 'vitest'
import { asCivil } from '../../../src/base/time/civil-time.ts'
import { hlcToMs } from '../../../src/base/time/hlc.ts'
import { encodeEvent, eventEnvelope, messageEnvelope } from '../../../src/connectors/envelope.ts'
import { encodeForwarded } from '../../../src/mqtt/codec/index.ts'
import { compileTemplate, messagePlaceholders, templateProblem } from '../../../src/rules/text-template.ts'
import { connectorOf, messageOf } from './runner/rig.ts'

const placeholders = messagePlaceholders('acme')

test.each([
  ['{tenant}.{topic}.{clientId}.{qos}', 'acme.a/{qos}/c.device.1'],
  ['{topic[0]}-{topic[2]}-{topic[3]}', 'a-c-'],
  ['{{topic}} {{{qos}}}', '{topic} {1}'],
])('the template %s renders as %s', (template, text) => {
  expect(compileTemplate(template, placeholders)(messageOf('a/{qos}/c', ''))).toBe(text)
})

test.each([
  ['{client}', 'unknown placeholder {client}: use {topic}, {topic[N]}, {clientId}, {tenant}, {qos}'],
  ['{constructor}', 'unknown placeholder {constructor}'],
  ['{topic[x]}', 'unknown placeholder {topic[x]}'],
  ['a{"b":1}', 'unknown placeholder at position 2'],
  ['a{topic', 'unmatched "{" at position 2'],
  ['x'.repeat(2_049), 'longer than 2048'],
])('invalid template %# is refused', (template, problem) => {
  expect(templateProblem(template, placeholders)).toContain(problem)
})

test('the envelope of a binary message has base64 and the properties', () => {
  const properties = encodeForwarded({ correlationData: Buffer.from('hi'), userProperties: [['a', 'b']] })
  const message = messageOf('t', Buffer.of(255), { properties, expirySeconds: 9 })
  expect(
    messageEnvelope('acme', { id: '7', kind: 'message', timeMs: asCivil(hlcToMs(message.timestamp)), message }),
  ).toEqual({
    id: '7',
    type: 'message',
    tenant: 'acme',
    clientId: 'device',
    timeMs: 1,
    topic: 't',
    qos: 1,
    retain: false,
    encoding: 'base64',
    payload: '/w==',
    properties: { correlationData: 'aGk=', userProperties: [['a', 'b']], messageExpiryInterval: 9 },
  })
})

test('the envelope of a client event is the event with an id', () => {
  const { tenant } = connectorOf()
  const event = { type: 'client.connected', tenant, clientId: '"', timeMs: 1, reasonCode: 0, detail: { a: 1 } } as const
  expect(eventEnvelope('7', messageOf(event.type, encodeEvent(event)))).toEqual({ id: '7', ...event })
})
