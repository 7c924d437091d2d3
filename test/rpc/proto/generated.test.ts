import { join } from 'node:path'
import { expect, test } from 'vitest'
import { protoDirectory } from '../../../src/rpc/proto-directory.ts'
import { generateTypes, moduleOf, protoFiles } from './typescript.ts'

// `npm run proto` runs this file with -u, which rewrites the generated modules.
const GENERATED = join(import.meta.dirname, '../../../src/rpc/generated')
const FILES = protoFiles(protoDirectory()).filter((file) => /^flockmq\/\w+\/v\d+\//.test(file))

test('no two .proto files generate the same module', () => {
  expect(new Set(FILES.map(moduleOf)).size).toBe(FILES.length)
})

test.each(FILES)('the types of %s are current (npm run proto)', async (file) => {
  await expect(generateTypes(protoDirectory(), file)).toMatchFileSnapshot(join(GENERATED, moduleOf(file)))
})
