import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { examineLocally } from '../../../../src/features/doctor/cli/local.ts'

test.each([
  ...[
    '"S',
    "'S",
    '"\\US"',
    '"a" S',
    'S: S',
    '[S',
    '{S',
    ']S',
    '|S',
    '> S',
    '!S',
    '!S!',
    '!S!a',
    '!<S',
    '*S',
    '&S',
    '@S',
    '- S',
  ].map((value) => `token: ${value}`),
  'token S\n  port: 0',
  '\ttoken: S',
  'host: "127.0.0.1\n    token: S',
  'host: 127.0.0.1\n    token: S',
  'token: S\n  token: S',
])('the YAML error in %j keeps the secret S out of the report and the bundle', async (text) => {
  const data = mkdtempSync(join(tmpdir(), 'flockmq-doctor-'))
  onTestFinished(() => rmSync(data, { recursive: true }))
  const config = join(data, 'flockmq.yml')
  writeFileSync(config, `api:\n  ${text}\ncluster:\n  secret: S\n`.replaceAll('S', 'PLANTED-0123456789'))
  const examination = await examineLocally({ config, data }, 'its configuration is invalid', null)
  expect(JSON.stringify(examination.report)).toMatch(/flockmq\.yml:\d/)
  expect(JSON.stringify(examination, null, 1).match(/.*PLANTED.*/g)).toBeNull()
})
