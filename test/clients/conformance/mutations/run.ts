/**
 * Applies each mutation to a copy of the checkout and fails if its test does not catch it. Run it with `npm run
 * conformance:mutations`, which takes several minutes. `-t` selects mutations.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { listTests, plainTitle } from '../coverage.ts'
import { MUTATIONS, type Mutation } from './list.ts'

/** A shorter response timeout for mutated runs, in which the response often never comes. */
const ANSWER_MS = '3000'

const directory = mkdtempSync('/tmp/flockmq-mutations-')
const tests = new Map(listTests('test/clients/conformance').map((each) => [plainTitle(each.title), each]))

interface Report {
  testResults: { assertionResults: { title: string; status: string }[] }[]
}

/** Runs tests in the copy and returns the status of each title. */
async function run(filter: readonly string[], environment: NodeJS.ProcessEnv = {}): Promise<Map<string, string>> {
  const output = join(directory, 'report.json')
  rmSync(output, { force: true })
  const child = spawn(
    process.execPath,
    [
      'node_modules/vitest/vitest.mjs',
      'run',
      '--config=test/vitest.config.ts',
      ...filter,
      '--reporter=json',
      `--outputFile=${output}`,
    ],
    { cwd: directory, env: { ...process.env, ...environment }, stdio: 'ignore' },
  )
  await once(child, 'close')
  const report = JSON.parse(readFileSync(output, 'utf8')) as Report
  const results = report.testResults.flatMap(({ assertionResults }) => assertionResults)
  return new Map(results.map(({ title, status }) => [plainTitle(title), status]))
}

/** Returns the status of one test, or `broken` if its file does not load. */
async function statusOf(title: string): Promise<string> {
  const { file, title: full } = tests.get(title)!
  const pattern = RegExp.escape(full)
  const statuses = await run([`test/clients/conformance/${file}`, '-t', pattern], { CONFORMANCE_ANSWER_MS: ANSWER_MS })
  return statuses.get(title) ?? 'broken'
}

async function mutated<Value>({ file, before, after }: Mutation, run: () => Promise<Value>): Promise<Value> {
  const path = join(directory, 'src', file)
  const source = readFileSync(path, 'utf8')
  const lines = source.split('\n').map((line) => (line.trim() === before ? line.replace(before, () => after) : line))
  writeFileSync(path, lines.join('\n'))
  try {
    return await run()
  } finally {
    writeFileSync(path, source)
  }
}

beforeAll(() => {
  for (const name of ['src', 'test', 'conf', 'proto', 'package.json', 'tsconfig.json']) {
    cpSync(name, join(directory, name), { recursive: true })
  }
  symlinkSync(resolve('node_modules'), join(directory, 'node_modules'))
})

afterAll(() => rmSync(directory, { recursive: true, force: true }))

test('all named tests pass without a mutation', async () => {
  const titles = [...new Set(MUTATIONS.map(({ caughtBy }) => caughtBy))]
  const statuses = await run([...new Set(titles.map((title) => `test/clients/conformance/${tests.get(title)!.file}`))])
  expect(titles.filter((title) => statuses.get(title) !== 'passed')).toEqual([])
})

describe('caught', () => {
  for (const mutation of MUTATIONS) {
    test(`${mutation.file}: ${mutation.after}`, async () => {
      expect(await mutated(mutation, () => statusOf(mutation.caughtBy)), 'survived').toBe('failed')
    })
  }
})
