import { chmodSync, mkdirSync, mkdtempSync, readdirSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { runCli } from './run-cli.ts'

let temporary = ''
let cache = ''

beforeEach(() => {
  temporary = mkdtempSync(join(tmpdir(), 'flockmq-cache-test-'))
  cache = join(temporary, `flockmq-compile-cache-${process.geteuid!()}`)
})
afterEach(() => rmSync(temporary, { recursive: true }))

/** Runs a command, and returns the number of files that are then in the temporary directory. */
async function filesAfterCommand(args = ['--version'], TMPDIR = temporary): Promise<number> {
  const finished = await runCli(args, { env: { TMPDIR, NODE_COMPILE_CACHE: '' } })
  expect(finished).toMatchObject({ code: 0, stderr: '' })
  return readdirSync(temporary, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile()).length
}

test('a command caches its compiled code in a directory of its user, and deletes that of other installations', async () => {
  expect(await filesAfterCommand()).toBeGreaterThan(0)
  expect(statSync(cache).mode & 0o777).toBe(0o700)
  const own = readdirSync(cache)
  mkdirSync(join(cache, 'other/version'), { recursive: true })
  await filesAfterCommand()
  expect(readdirSync(cache)).toEqual(own)
})

test('a node has no cache', async () => {
  expect(await filesAfterCommand(['start', '--help'])).toBe(0)
})

test('a directory that others can write to is not used', async () => {
  mkdirSync(cache)
  chmodSync(cache, 0o777)
  expect(await filesAfterCommand()).toBe(0)
})

test('a symbolic link is not followed', async () => {
  symlinkSync(mkdtempSync(join(temporary, 'other-')), cache)
  expect(await filesAfterCommand()).toBe(0)
})

test('a command runs without a temporary directory, and does not create it', async () => {
  await filesAfterCommand(['--version'], join(temporary, 'missing'))
  expect(readdirSync(temporary)).toEqual([])
})

test('a command runs if the directory cannot be created', async () => {
  writeFileSync(cache, '')
  expect(await filesAfterCommand()).toBe(1)
})
