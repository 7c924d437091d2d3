import { appendFileSync, closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { rotateLogFile } from '../../../src/cli/log-file.ts'
import { LOG_FILE, openDataDirectory } from '../../../src/data-dir/data-dir.ts'

test('a full log is rotated without interrupting its writer, and one previous file is kept', async () => {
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
  await rotateLogFile(path, 5)
  expect(logs()).toEqual(['one\n', 'older'])
  writeSync(output, 'two\n')
  await rotateLogFile(path, 5)
  expect(logs()).toEqual(['', 'one\ntwo\n'])
  writeSync(output, 'three\n')
  expect(logs()).toEqual(['three\n', 'one\ntwo\n'])
  // Neither log file makes the directory count as foreign, so a node that failed early can start there.
  openDataDirectory(folder).lock.release()
})
