import { appendFileSync, closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { turnLogFile } from '../../src/cli/log-file.ts'
import { LOG_FILE, openDataFolder } from '../../src/node/data-dir/data-dir.ts'

test('a log that is full begins anew under whoever writes to it, and one before it is kept', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-'))
  const path = join(folder, LOG_FILE)
  const output = openSync(path, 'a')
  onTestFinished(() => {
    closeSync(output)
    rmSync(folder, { recursive: true })
  })
  const logs = () => [path, `${path}.1`].map((file) => readFileSync(file, 'utf8'))

  appendFileSync(`${path}.1`, 'older')
  writeSync(output, 'one\n')
  await turnLogFile(path, 5)
  expect(logs()).toEqual(['one\n', 'older'])
  writeSync(output, 'two\n')
  await turnLogFile(path, 5)
  expect(logs()).toEqual(['', 'one\ntwo\n'])
  writeSync(output, 'three\n')
  expect(logs()).toEqual(['three\n', 'one\ntwo\n'])
  // Both are ours: a node that never got further begins there.
  openDataFolder(folder).lock.release()
})
