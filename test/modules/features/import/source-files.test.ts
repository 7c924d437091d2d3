import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { sourceFiles } from '../../../../src/features/import/cli/source-files.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-root-'))
const folder = join(root, 'Program Files', 'mosquitto')
mkdirSync(folder, { recursive: true })
writeFileSync(join(folder, 'passwd'), 'found')
afterAll(() => rmSync(root, { recursive: true, force: true }))

test.each([
  '/Program Files/mosquitto/passwd',
  'C:\\Program Files\\mosquitto\\passwd',
  'd:/program files/Mosquitto/PASSWD',
  'C:\\Program Files\\mosquitto\\/passwd',
  'C:\\..\\Program Files\\mosquitto\\passwd',
  '\\Program Files\\mosquitto\\passwd',
  '\\\\server\\share\\Program Files\\mosquitto\\passwd',
  '.\\passwd',
  '..\\Mosquitto\\passwd',
])('%s is found under --root', (written) => {
  const source = sourceFiles(root, [folder])
  expect(source.read(source.locate(written))).toBe('found')
})

test('a missing Windows path is reported at the place where it belongs', () => {
  expect(sourceFiles(root, [folder]).locate('C:\\data\\acl')).toBe(join(root, 'data', 'acl'))
})
