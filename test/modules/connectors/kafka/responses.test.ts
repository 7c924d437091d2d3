/** Responses that a faulty server sends. Each is refused for its cause, long before the timeout of 10 minutes. */
import type { Socket } from 'node:net'
import { type Connection, Writer } from '@platformatic/kafka'
import { expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { kafkaDriver } from '../../../../src/connectors/kafka/driver.ts'
import { ResponseGuard } from '../../../../src/connectors/kafka/responses.ts'
import { API, FakeKafka } from '../../../support/kafka/fake.ts'
import { kafkaConnector, outbound } from './fixtures.ts'

const int32 = (value: number): Buffer => Writer.create().appendUnsignedInt32(value).buffer

/** Connects and sends one message to a server that responds to the requests of one API in its own way. */
async function sendWith(apiKey: number, respond: (socket: Socket, correlationId: number) => void): Promise<void> {
  const kafka = await FakeKafka.start(1, { t: [0] })
  kafka.intercept = (request, socket) => {
    if (request.apiKey === apiKey) respond(socket, request.correlationId)
    return request.apiKey === apiKey
  }
  const connection = await kafkaDriver.open({
    connector: kafkaConnector({ brokers: [kafka.address], timeoutMs: 600_000, out: [{ filter: '#', topic: 't' }] }),
    clusterId: 'c',
    clock: systemClock,
    logger: silentLogger,
    signal: new AbortController().signal,
    partition: 0,
    receive: async () => {},
    reject: async () => {},
    discard: () => {},
    lost: () => {},
    readAhead: () => [],
    sessionOpened: () => {},
    refused: () => {},
    warn: () => {},
  })
  await connection.send([outbound('t', 'x')]).finally(() => connection.close())
}

test.each([API.apiVersions, API.metadata, API.produce])('a response of API %i announces 2 GB', async (apiKey) => {
  await expect(sendWith(apiKey, (socket) => socket.write(int32(2_000_000_000)))).rejects.toThrow(
    /Invalid Kafka response from 127.0.0.1:\d+: it announces 2000000000 bytes, and the limit is 8388608/,
  )
})

test('a response is too short for a header', async () => {
  await expect(sendWith(API.metadata, (socket) => socket.write(int32(0)))).rejects.toThrow('announces only 0 bytes')
})

test('a response within the size limit has millions of entries', async () => {
  const topics = 2_000_000
  const respond = (socket: Socket, correlationId: number): void => {
    const response = Writer.create().appendInt32(correlationId).appendTaggedFields()
    response.appendUnsignedVarInt(topics + 1).append(Buffer.alloc(3 * topics, Buffer.from([1, 1, 0])))
    socket.write(response.prependLength().buffer)
  }
  await expect(sendWith(API.produce, respond)).rejects.toThrow('more than 100000 entries')
})

test('a cluster has too many brokers', async () => {
  const respond = (socket: Socket, correlationId: number): void => {
    const response = Writer.create().appendInt32(correlationId).appendTaggedFields().appendInt32(0)
    socket.write(response.appendUnsignedVarInt(1002).prependLength().buffer)
  }
  await expect(sendWith(API.metadata, respond)).rejects.toThrow('it lists more than 1000 brokers')
})

test('responses are reassembled from any chunks, and most of an oversized fetch response is discarded', () => {
  const connection = { send: (_key: number, _version: number, create: () => void) => create() }
  const guard = new ResponseGuard(connection as unknown as Connection)
  for (const apiKey of [API.metadata, API.fetch, API.metadata]) connection.send(apiKey, 0, () => {})
  const responses: Buffer[] = []
  const push = (chunk: Buffer): void => guard.push(chunk, (response) => responses.push(response))
  const small = Buffer.concat([int32(5), Buffer.from('small')])
  for (const byte of Buffer.concat([small, int32(1000 << 20)])) push(Buffer.from([byte]))
  const mebibyte = Buffer.alloc(1 << 20, 'x')
  for (let count = 0; count < 999; count++) push(mebibyte)
  push(Buffer.concat([mebibyte, small]))
  expect(responses.map(({ length }) => length)).toEqual([9, 4 + (1 << 20), 9])
  expect([responses[0], responses[2]]).toEqual([small, small])
})
