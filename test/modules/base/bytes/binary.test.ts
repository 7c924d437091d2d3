import { expect, test } from 'vitest'
import { BinaryReader, BinaryWriter, binaryFormat, NON_THROWING } from '../../../../src/base/bytes/binary.ts'
import { Slab } from '../../../../src/base/bytes/slab.ts'

const FORMAT = binaryFormat('a record', 'STORAGE_FAILED')
const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')
const unhex = (text: string) => Buffer.from(text, 'hex')

test.each([
  ['u8', 255, 'ff'],
  ['u16', 258, '0102'],
  ['u32', 2 ** 32 - 2, 'fffffffe'],
  ['u48', 2 ** 40 + 2, '010000000002'],
  ['u64', 2 ** 53 - 1, '001fffffffffffff'],
  ['f64', 1.5, '3ff8000000000000'],
  ['varint', 300, 'ac02'],
  ['varint', 2 ** 53 - 1, 'ffffffffffffff0f'],
  ['text', 'ab', '026162'],
  ['text', 'aé', '0361c3a9'],
  ['text', 'a'.repeat(128), `8001${'61'.repeat(128)}`],
  ['text16', 'é', '0002c3a9'],
  ['text32', 'é', '00000002c3a9'],
] as const)('%s field %# round-trips, and is rejected if truncated', (type, value, bytes) => {
  for (const writer of [new BinaryWriter(0), new BinaryWriter(0, { slab: new Slab() })]) {
    writer[type](value as never)
    expect(hex(writer.view())).toBe(bytes)
    const reader = new BinaryReader(writer.view(), FORMAT)
    expect([reader[type](), reader.done]).toEqual([value, true])
  }
  const truncated = unhex(bytes.slice(0, -2))
  expect(() => new BinaryReader(truncated, FORMAT)[type]()).toThrow(
    /^Cannot read a record at byte \d+: unexpected end of data$/,
  )
  const reader = new BinaryReader(truncated, NON_THROWING)
  expect([reader[type](), reader.bad, reader.left]).toEqual([typeof value === 'string' ? '' : 0, true, 0])
})

test('a format limits the length and the value of varints', () => {
  const large = unhex('8080808080808010')
  expect(() => new BinaryReader(large, FORMAT).varint()).toThrow('too large')
  expect(new BinaryReader(large, binaryFormat('a record', null, 8, Number.POSITIVE_INFINITY)).varint()).toBe(2 ** 53)
  expect(() => new BinaryReader(unhex('8080808000'), binaryFormat('a record', 'STORAGE_FAILED', 4)).varint()).toThrow(
    'too large',
  )
})

test.each([10, 20_000])('a finished buffer of %i bytes is not changed by later writes', (length) => {
  const writer = new BinaryWriter()
  writer.raw(Buffer.alloc(length, 1))
  const first = writer.finish()
  writer.u8(2)
  expect([first.equals(Buffer.alloc(length, 1)), hex(writer.finish())]).toEqual([true, '02'])
})

test('keeps a leading U+FEFF, which is an ordinary character in MQTT strings', () => {
  const writer = new BinaryWriter()
  writer.text('\uFEFFtopic')
  expect(new BinaryReader(writer.view(), FORMAT).strictText()).toBe('\uFEFFtopic')
})
