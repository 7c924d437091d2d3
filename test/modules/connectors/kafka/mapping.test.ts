import { describe, expect, test } from 'vitest'
import { inboundMapping, inboundProblem, outboundMapping } from '../../../../src/connectors/kafka/mapping.ts'
import { decodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { kafkaConnector, outbound } from './fixtures.ts'

const out = [{ filter: '#', topic: 'all' }]

describe('a Kafka definition', () => {
  test.each([
    [{}, 'out', 'must have at least one mapping'],
    [{ out, brokers: ['kafka://a:9092'] }, 'brokers.0', 'must be host:port'],
    [{ out, brokers: ['a:0'] }, 'brokers.0', 'must be host:port'],
    [{ out: [{ filter: '#', topic: 'a/b' }] }, 'out.0.topic', '1 to 249 letters'],
    [{ out: [{ filter: '#', topic: 'a/{qos}' }] }, 'out.0.topic', '1 to 249 letters'],
    [{ out: [{ filter: '#', topic: 'a', key: '{client}' }] }, 'out.0.key', 'unknown placeholder {client}'],
    [{ out: [{ filter: '#', topic: 'a', headers: ['site'] }] }, 'out.0.headers.0', "must be 'name: template'"],
    [{ in: [{ topic: '..' }] }, 'in.0.topic', '1 to 249 letters'],
    [{ in: [{ topic: 'a', mqttTopic: 'a/#' }] }, 'in.0.mqttTopic', 'without wildcards'],
    [{ events: { types: ['client.*'] } }, 'events.topic', 'is required'],
    [{ events: { types: ['node.*'], topic: 'a' } }, 'events.types.0', 'must be client.*'],
    [{ out, tls: { ca: 'ca.pem' } }, 'tls.enabled', 'must be true'],
    [{ out, sasl: { username: 'a', password: 'b' } }, 'sasl.mechanism', 'is required'],
  ])('%j is refused at %s', (options, key, cause) => {
    expect(() => kafkaConnector(options)).toThrow(key)
    expect(() => kafkaConnector(options)).toThrow(cause)
  })

  test('accepts names, IPv6 addresses and a default port', () => {
    const brokers = ['kafka1:9092', '[::1]:9093', 'kafka2']
    expect(kafkaConnector({ out, brokers }).definition.brokers).toEqual(brokers)
  })
})

test('overlapping rules write one record to each Kafka topic', () => {
  const rules = [{ filter: 'a/#', topic: 'all', key: 'first' }, ...out, { filter: 'a/+', topic: 'a' }]
  const recordsOf = outboundMapping(kafkaConnector({ out: rules }).definition)
  const records = recordsOf(outbound('a/b', 'x'))
  expect(records.map(({ topic, key }) => `${topic} ${key}`)).toEqual(['all first', 'a a/b'])
})

describe('an inbound record', () => {
  const messagesOf = inboundMapping(kafkaConnector({ in: [{ topic: 'all', mqttTopic: '{key}' }] }))
  const record = { topic: 'all', partition: 0, key: Buffer.from('a/b'), value: null, headers: [] }

  test('loses only the headers that are not MQTT strings', () => {
    const values = [Buffer.from('é'), null, Buffer.from([255]), Buffer.from([0]), Buffer.alloc(65_536, 'x')]
    const [message] = messagesOf({ ...record, headers: values.map((value) => [Buffer.from('h'), value]) })
    expect(message!.payload).toHaveLength(0)
    const { userProperties } = decodeForwarded(message!.properties)
    expect(userProperties).toEqual([
      ['h', 'é'],
      ['h', ''],
      ['flockmq-origin', expect.any(String)],
    ])
  })

  test.each([
    [7, null],
    [8, 'The message has crossed 8 bridges: check for a loop'],
  ])('that has crossed %i other bridges has the problem %s', (length, problem) => {
    const headers = Array.from({ length }, (_, i): [Buffer, Buffer] => [
      Buffer.from('flockmq-origin'),
      Buffer.from(`${i}`),
    ])
    expect(messagesOf({ ...record, headers }).map(inboundProblem)).toEqual([problem])
  })

  test('is discarded when another connector has written it back to its topic', () => {
    const [message] = messagesOf(record)
    const [written] = outboundMapping(kafkaConnector({ out }, 'other').definition)(outbound('a/b', '', message))
    expect(messagesOf({ ...record, headers: [...written!.headers!] })).toEqual([])
  })
})
