/** The heap that an import needs must not grow with the size of `mosquitto.db`. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { MosquittoDb } from '../../../../src/features/import/mosquitto-db-file.ts'
import { KeyTable, NONE } from '../../../../src/features/import/mosquitto-db-index.ts'
import { runCli } from '../../cli/run-cli.ts'

const HEADER = Buffer.from('\x00\xb5\x00mosquitto db\0\0\0\0\0\0\0\x06', 'latin1')
const directory = mkdtempSync(join(tmpdir(), 'flockmq-large-db-'))
afterAll(() => rmSync(directory, { recursive: true }))

function chunk(type: number, fixedBytes: number, text: string, fill: (fixed: Buffer) => void): Buffer {
  const bytes = Buffer.allocUnsafe(8 + fixedBytes + text.length).fill(0)
  bytes.writeUInt32BE(type)
  bytes.writeUInt32BE(bytes.length - 8, 4)
  fill(bytes.subarray(8))
  bytes.write(text, 8 + fixedBytes)
  return bytes
}

/** The chunks of a session with one subscription, and one message that is queued for it and retained. */
function device(number: number): Buffer {
  const [id, topic] = [`device-${number}`, `to/${number}`]
  return Buffer.concat([
    chunk(2, 32, `${topic}x`, (fixed) => {
      fixed.writeUInt32LE(number)
      fixed.writeUInt32BE(1, 16)
      fixed.writeUInt16BE(topic.length, 26)
    }),
    chunk(6, 24, id, (fixed) => fixed.fill(0xff, 8, 12).writeUInt16BE(id.length, 14)),
    chunk(3, 16, id, (fixed) => {
      fixed.writeUInt32LE(number)
      fixed.set([id.length, 1, 11, 0, 1], 11)
    }),
    chunk(5, 12, id + topic, (fixed) => fixed.set([id.length, 0, topic.length, 1], 5)),
    chunk(4, 8, '', (fixed) => fixed.writeUInt32LE(number)),
  ])
}

test('100,000 devices are imported with a heap of 64 MB', async () => {
  const length = 100_000
  writeFileSync(
    join(directory, 'mosquitto.db'),
    Buffer.concat([HEADER, ...Array.from({ length }, (_, at) => device(at))]),
  )
  writeFileSync(join(directory, 'mosquitto.conf'), `persistence true\npersistence_location ${directory}/\n`)
  const args = ['import', 'mosquitto', join(directory, 'mosquitto.conf'), '--out', join(directory, 'out'), '--json']
  const { stdout, stderr } = await runCli(args, { env: { NODE_OPTIONS: '--max-old-space-size=64' } })
  expect(stderr).toBe('')
  expect(JSON.parse(stdout).backup).toMatchObject({
    session: length,
    subscription: length,
    queued: length,
    retained: length,
  })
}, 120_000)

test('a file with more than 16 million records is refused', () => {
  const empty = Buffer.alloc(8)
  const source = { size: HEADER.length + 8 * 16_000_001, read: (at: number) => (at === 0 ? HEADER : empty) }
  expect(() => new MosquittoDb(source, 'db')).toThrow('it has more than 16000000 records')
})

test('the index tells keys with the same hash apart', () => {
  // Among 400,000 scattered keys, about 18 pairs have the same 32-bit hash.
  const keyOf = (value: number) => `${Math.imul(value, 0x9e3779b1)}/${value}`
  const table = new KeyTable(keyOf)
  const values = Array.from({ length: 400_000 }, (_, at) => at + 1)
  expect(values.filter((value) => table.set(keyOf(value), value) !== NONE)).toEqual([])
  expect(values.filter((value) => table.get(keyOf(value)) !== value)).toEqual([])
})
