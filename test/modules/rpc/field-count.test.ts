/** Each list ends with a malformed field, which would be reported instead of the limit if the list were decoded. */
import { expect, test } from 'vitest'
import { protobuf } from '../../../src/base/io/libraries.ts'
import { decodeRecords } from '../../../src/features/backup/format/index.ts'
import { MQTT_PROTO } from '../../../src/rpc/generated/mqtt.ts'
import { codecOf } from '../../../src/rpc/grpc/message-codec.ts'
import type { Method } from '../../../src/rpc/services/method.ts'
import { FORMAT } from '../features/backup/sample.ts'

function field(number: number, bytes: Uint8Array = Buffer.alloc(0)): Buffer {
  const writer = protobuf().Writer.create()
  return Buffer.from(
    writer
      .uint32((number << 3) | 2)
      .bytes(bytes)
      .finish(),
  )
}

function list(number: number, entries: number): Buffer {
  return Buffer.alloc(2 * entries, field(number))
}

const MALFORMED = Buffer.of(0xff, 0xff)

test('a gRPC request with too long a list is refused before it is decoded', () => {
  const codec = codecOf({ file: MQTT_PROTO.file, service: MQTT_PROTO.name, name: 'PublishBatch' } as Method)
  expect(() => codec.decodeRequest(Buffer.concat([list(2, 10_001), MALFORMED]))).toThrow(
    'Invalid PublishBatchRequest: it has more than 10000 fields and list entries',
  )
  const largest = Buffer.concat([list(2, 9_999), field(1, Buffer.from('acme'))])
  expect(codec.decodeRequest(largest)).toMatchObject({ tenant: 'acme' })
})

test('the lists of all nested messages count towards one limit', () => {
  const codec = codecOf({ file: MQTT_PROTO.file, service: MQTT_PROTO.name, name: 'PublishBatch' } as Method)
  const batch = (properties: number) => Buffer.concat(Array(1_000).fill(field(2, list(10, properties))))
  expect(() => codec.decodeRequest(Buffer.concat([batch(100), MALFORMED]))).toThrow('more than 100000 list entries')
  expect(codec.decodeRequest(batch(99))).toHaveProperty('messages.999.userProperties.length', 99)
  expect(() => codec.decodeRequest(Buffer.of((2 << 3) | 5, 0, 0, 0, 0))).toThrow('invalid wire type 5')
})

test('a backup record with too long a list is refused before it is decoded', () => {
  const stream = Buffer.concat([list(4, 100_001), MALFORMED])
  expect(() => decodeRecords(FORMAT, field(1, field(11, stream)))).toThrow('more than 100000 fields and list entries')
})
