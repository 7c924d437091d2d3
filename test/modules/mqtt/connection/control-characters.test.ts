import { expect, test } from 'vitest'
import { hasControlCharacters, REASON } from '../../../../src/mqtt/codec/index.ts'
import { Harness } from './harness.ts'

const strict = () => new Harness({ settings: { rejectControlCharacters: true } }).start()

test('control characters and non-characters are recognized, and their neighbours are not', () => {
  const matching = (codes: number[]) => codes.filter((code) => hasControlCharacters(`a${String.fromCodePoint(code)}`))
  const refused = [0x01, 0x1f, 0x7f, 0x9f, 0xfdd0, 0xfdef, 0xfffe, 0xffff, 0x1fffe, 0x10ffff]
  expect(matching(refused)).toEqual(refused)
  expect(matching([0x20, 0x7e, 0xa0, 0xfdcf, 0xfdf0, 0xfeff, 0xfffd, 0x1f600, 0x10fffd])).toEqual([])
})

const will = {
  topic: 'a\u0001',
  payload: Buffer.alloc(0),
  qos: 0,
  retain: false,
  properties: {},
  rawProperties: Buffer.alloc(0),
} as const

test.each([
  ['client id', { clientId: 'a\n' }, REASON.CLIENT_IDENTIFIER_NOT_VALID],
  ['user name', { username: 'a\u009b' }, REASON.BAD_USER_NAME_OR_PASSWORD],
  ['will topic', { will }, REASON.TOPIC_NAME_INVALID],
])(
  'a control character in the %s is accepted by default, and refused with the setting',
  async (_name, fields, code) => {
    expect((await (await new Harness().start()).begin(fields).expect('connack')).reasonCode).toBe(0)
    expect((await (await strict()).begin(fields).expect('connack')).reasonCode).toBe(code)
  },
)

test('a filter with a control character is refused, also in a share name', async () => {
  const client = await (await strict()).connect()
  expect(await client.subscribe('a/\uffff')).toBe(REASON.TOPIC_FILTER_INVALID)
  expect(await client.subscribe('$share/g\t/a')).toBe(REASON.TOPIC_FILTER_INVALID)
  expect(await client.subscribe('a/ü')).toBe(0)
})

test('a topic with a control character is refused once the setting is on, also if it was used before', async () => {
  const harness = await new Harness().start()
  const client = await harness.connect()
  client.publish('a\u007f', 'x', { qos: 1 })
  expect((await client.expect('puback')).reasonCode).toBe(REASON.NO_MATCHING_SUBSCRIBERS)
  harness.settings.set(null, { rejectControlCharacters: true })
  await harness.run(1_000)
  client.publish('a\u007f', 'x', { qos: 1 })
  expect((await client.expect('puback')).reasonCode).toBe(REASON.TOPIC_NAME_INVALID)
  client.publish('a\u007f', 'x')
  expect(await client.expectDisconnect()).toBe(REASON.TOPIC_NAME_INVALID)
})
