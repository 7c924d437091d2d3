import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { readConfigFile } from '../../../../src/config/config-file.ts'
import { runCli } from '../../cli/run-cli.ts'
import { FIXTURES } from './convert.ts'

const folder = mkdtempSync(join(tmpdir(), 'flockmq-import-'))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

test('import mosquitto writes a valid configuration into private files, and overwrites nothing', async () => {
  const args = ['import', 'mosquitto', `${FIXTURES}/mosquitto.conf`, '--out', folder, '--json']
  const { code, stdout } = await runCli(args)
  const report = JSON.parse(stdout)
  expect({ code, ...report }).toMatchObject({
    code: 0,
    problems: [],
    backup: null,
    next: [expect.stringContaining('start')],
  })
  const names = [
    'bridge-cloud.password',
    'cluster.secret',
    'flockmq.yml',
    'import-notes.txt',
    'mosquitto.acl',
    'users.passwd',
  ]
  expect(readdirSync(folder).sort()).toEqual(names)
  expect(names.map((name) => statSync(join(folder, name)).mode & 0o777)).toEqual(names.map(() => 0o600))
  expect(await runCli(args)).toMatchObject({ code: 2, stdout: '', stderr: expect.stringContaining('use --force') })
})

test.each([
  ['mosquitto', 'mosquitto.conf'],
  ['bifromq', 'standalone.yml'],
])('a configuration of %s given to -c names the import command', (origin, name) => {
  const file = `${FIXTURES}/${name}`
  expect(readConfigFile(file)).toEqual([expect.stringContaining(`flockmq import ${origin} ${file} --out DIR`)])
})
