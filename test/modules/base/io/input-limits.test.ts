import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { afterAll, expect, test } from 'vitest'
import { parseUsersFile } from '../../../../src/auth/users-file.ts'
import { readBounded, readBoundedFile, readBoundedFileSync } from '../../../../src/base/io/bounded-read.ts'
import { jsonSizeProblem, parseLimits } from '../../../../src/base/io/heap-limits.ts'
import { readListFile, readTextFileSync } from '../../../../src/base/io/text-file.ts'
import { parseYaml } from '../../../../src/base/io/yaml-document.ts'
import { parseConfigText } from '../../../../src/config/config-file.ts'

const folder = mkdtempSync(join(tmpdir(), 'flockmq-limits-'))
afterAll(() => rmSync(folder, { recursive: true }))

function fileWith(text: string) {
  writeFileSync(join(folder, 'input'), text)
  return join(folder, 'input')
}

test('a file of exactly the limit is read, and a longer one is refused', async () => {
  const path = fileWith('12345')
  expect([String(readBoundedFileSync(path, 5)), String(await readBoundedFile(path, 5))]).toEqual(['12345', '12345'])
  expect(() => readBoundedFileSync(path, 4)).toThrow('it is larger than 4 bytes')
  await expect(readBoundedFile(path, 4)).rejects.toThrow('it is larger than 4 bytes')
})

test('an endless stream is refused and destroyed', async () => {
  const endless = new Readable({ read: () => endless.push(Buffer.alloc(1000)) })
  await expect(readBounded(endless, 10_000)).rejects.toThrow('it is larger than 10000 bytes')
  expect(endless.destroyed).toBe(true)
})

test('a heap of 512 MiB allows 32 MiB and 524,288 items', () => {
  expect(parseLimits(512 * 2 ** 20)).toEqual({ bytesMax: 32 * 2 ** 20, itemsMax: 524_288 })
})

test.each(['\n', '\r\n', '\r'])('the lines of a text file are limited when they end with %j', async (ending) => {
  const limits = { bytesMax: 100, itemsMax: 3 }
  expect(await readListFile(fileWith(`a${ending}`.repeat(3)), limits)).toBe('a\na\na\n')
  const path = fileWith(`a${ending}`.repeat(4))
  await expect(readListFile(path, limits)).rejects.toThrow(/more than 3 lines.*--max-old-space-size/)
  expect(() => readTextFileSync(path, 1000, limits)).toThrow('more than 3 lines')
  await expect(readListFile(fileWith('a'.repeat(101)), limits)).rejects.toThrow(/100 bytes.*--max-old-space-size/)
})

test('the objects and arrays of a JSON text are limited', () => {
  const limits = { bytesMax: 100, itemsMax: 3 }
  expect(jsonSizeProblem('[{},{}]', limits)).toBeNull()
  expect(jsonSizeProblem('[[[[', limits)).toMatch('more than 3 objects and arrays')
})

test.each(['[', '{', '- ', '? ', '[{a: '])('2 MB of nested %j in YAML is refused with its line', (opening) => {
  const text = `users:\n  ${opening.repeat(2_000_000 / opening.length)}`
  expect(() => parseUsersFile(text, 'users.yml')).toThrow('line 2: values are nested more than 100 deep')
  expect(parseConfigText(text, 'a.yml')).toEqual(['a.yml:2: not valid YAML: values are nested more than 100 deep'])
})

test.each([
  ['values', `[${'a,'.repeat(600)}]`, 'more than 1000 tokens'],
  ['a long quoted string', `"${'a'.repeat(40_000)}"`, 'more than 1000 tokens'],
  ['escapes', `"${'\\q'.repeat(1_000)}"`, 'more than 1000 tokens'],
])('YAML with too many tokens is refused: %s', (_name, text, message) => {
  expect(parseYaml(text, {}, 1_000).problems).toEqual([{ line: 1, message: expect.stringContaining(message) }])
})

test('anchors and reported problems are limited, and a repeated key is found', () => {
  expect(parseYaml(`- &a 1\n${'- *a\n'.repeat(10_000)}`).problems).toEqual([
    { line: 10_001, message: 'more than 10000 anchors and aliases' },
  ])
  expect(parseYaml('- !tag a\n'.repeat(500)).problems).toHaveLength(100)
  expect(parseYaml('a: 1\nb: { c: 1, d: 2 }\n"a": 2\n').problems).toEqual([
    { line: 3, message: 'Map keys must be unique' },
  ])
})

test('two merge keys in one mapping are no repeated key', () => {
  const { document, problems } = parseYaml('a: &a { x: 1 }\nb: &b { y: 2 }\nc:\n  <<: *a\n  <<: *b\n', { merge: true })
  expect([problems, document.toJS().c]).toEqual([[], { x: 1, y: 2 }])
})
