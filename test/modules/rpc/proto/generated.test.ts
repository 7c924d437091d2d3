import { join } from 'node:path'
import { expect, test } from 'vitest'
import { protoDirectory } from '../../../../src/base/io/package-root.ts'
import { BASELINE, declarationsIn, readBaseline } from './baseline.ts'
import { generateTypes, moduleOf, protoFiles } from './typescript.ts'

// `npm run proto` runs this file with -u, which rewrites the generated modules and extends the baseline.
const GENERATED = join(import.meta.dirname, '../../../../src/rpc/generated')
const FILES = protoFiles(protoDirectory()).filter((file) => /^flockmq\/\w+\/v\d+\//.test(file))

test('no two .proto files generate the same module', () => {
  expect(new Set(FILES.map(moduleOf)).size).toBe(FILES.length)
})

test.each(FILES)('the types of %s are current (npm run proto)', async (file) => {
  await expect(generateTypes(protoDirectory(), file)).toMatchFileSnapshot(join(GENERATED, moduleOf(file)))
})

test('the compatibility baseline has every declaration (npm run proto)', async () => {
  const all = [...new Set([...readBaseline(), ...declarationsIn(protoDirectory())])].sort()
  await expect(`${all.join('\n')}\n`).toMatchFileSnapshot(BASELINE)
})
