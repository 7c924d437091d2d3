/** Runs `npm run test:all` in a small project of its own. */
import { execFileSync, spawnSync } from 'node:child_process'
import {
  appendFileSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { optionsOf } from './all/options.js'
import { nextBatch, shardOf } from './all/plan.js'

const PASSES = "test('works', () => expect(1).toBe(1))"

/** Each test file appends its name to `ran.log`. */
function project(tests: Record<string, string>) {
  const cwd = mkdtempSync(join(tmpdir(), 'flockmq-all-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(cwd, path)), { recursive: true })
    writeFileSync(join(cwd, path), text)
  }
  const writeTest = (name: string, body: string) =>
    write(`test/${name}.test.ts`, `import * as fs from 'node:fs'\nfs.appendFileSync('ran.log', '${name} ')\n${body}`)
  const scripts = { check: 'node -e 0', 'test:run': 'vitest run --config test/vitest.config.ts' }
  write('package.json', JSON.stringify({ type: 'module', scripts }))
  write('.gitignore', 'node_modules\n*.log\n')
  write('test/vitest.config.ts', "export default { cacheDir: 'cache.log', test: { name: 'processes', globals: true } }")
  write('test/suite/durations.json', '{}')
  for (const [name, body] of Object.entries(tests)) writeTest(name, body)
  symlinkSync(resolve('node_modules'), join(cwd, 'node_modules'), 'junction')
  const git = (...args: string[]) =>
    execFileSync('git', ['-c', 'user.name=test', '-c', 'user.email=test@example.com', ...args], {
      cwd,
      encoding: 'utf8',
    })
  git('init', '-q')
  git('add', '.')
  git('commit', '-qm', 'Add tests')
  const run = (...args: string[]) => {
    write('ran.log', '')
    const { status, stdout } = spawnSync(process.execPath, [resolve('test/suite/all.js'), ...args], {
      cwd,
      encoding: 'utf8',
    })
    const ran = readFileSync(join(cwd, 'ran.log'), 'utf8').split(' ').filter(Boolean).sort()
    return { status, stdout, ran, last: stdout.trim().split('\n').at(-1) }
  }
  return { cwd, run, writeTest, tree: git('rev-parse', 'HEAD^{tree}').slice(0, 12) }
}

test('a run resumes, and a changed tree needs new results', () => {
  const { run, writeTest, tree } = project({ 'a/one': PASSES, 'b/two': PASSES })
  // The time is over after the first batch, which is the checks.
  expect(run('--minutes', '1e-9')).toMatchObject({ status: 3, ran: [], last: 'Files: 1 passed, 0 failed, 2 left' })
  expect(run('a')).toMatchObject({ status: 0, ran: ['a/one'] })
  expect(run()).toMatchObject({
    status: 0,
    ran: ['b/two'],
    stdout: expect.stringContaining(`Tree ${tree}: 2 tests passed`),
  })
  writeTest('b/two', `${PASSES}\n`)
  expect(run('--status')).toMatchObject({
    status: 3,
    ran: [],
    stdout: expect.stringContaining(`3 passed on tree ${tree}`),
  })
})

test.each([
  ['a failed test', "test('fails', () => expect(1).toBe(2))", 'fails: expected 1 to be 2'],
  ['a file that does not load', "throw new Error('broken')", 'outside a test: broken'],
  [
    'an unhandled error',
    "test('leaks', async () => { Promise.reject(new Error('lost')); await new Promise(setImmediate) })",
    'unhandled error: lost',
  ],
])('%s stays a failure, and is not retried', (_, body, failure) => {
  const { run } = project({ 'a/good': PASSES, 'a/bad': body })
  const stdout = expect.stringContaining(`FAILED test/a/bad.test.ts\n  ${failure}`)
  expect(run()).toMatchObject({ status: 1, stdout, last: 'Files: 2 passed, 1 failed, 0 left' })
  expect(run()).toMatchObject({ status: 1, stdout, ran: [] })
})

test('the report names skipped tests, and a file that passed only when it ran again', { tags: 'long' }, () => {
  const { run } = project({
    'a/flaky':
      "test('once', () => { const is = fs.existsSync('x.log'); fs.writeFileSync('x.log', ''); expect(is).toBe(true) })",
    'a/skips': "test.skip('absent', () => {})",
  })
  expect(run().status).toBe(1)
  const stdout = expect.stringContaining(
    'SKIPPED 1 in test/a/skips.test.ts\nPASSED AFTER A FAILURE test/a/flaky.test.ts',
  )
  expect(run('flaky', 'skips', '--again')).toMatchObject({ status: 0, stdout })
})

test('the results of shards are merged by copying them, even if one was cut off', { tags: 'long' }, () => {
  const { cwd, run } = project({ 'a/one': PASSES, 'a/two': PASSES, 'a/three': PASSES })
  const ran = ['1', '2'].flatMap((shard) => run('--shard', `${shard}/2`, '--results', shard).ran)
  expect(ran.sort()).toEqual(['a/one', 'a/three', 'a/two'])
  expect(run('--status', '--results', '1').status).toBe(3)
  cpSync(join(cwd, '2'), join(cwd, '1'), { recursive: true })
  appendFileSync(join(cwd, '1', readdirSync(join(cwd, '1'))[0]!), '{"path":')
  expect(run('--status', '--results', '1', '--save-durations').last).toBe('Files: 4 passed, 0 failed, 0 left')
  expect(Object.keys(JSON.parse(readFileSync(join(cwd, 'test/suite/durations.json'), 'utf8')))).toHaveLength(3)
})

test('no result is kept of some tests of a file, or of files that change meanwhile', { tags: 'long' }, () => {
  const { cwd, run } = project({ 'a/one': PASSES, 'b/edits': `fs.writeFileSync('new.txt', '')\n${PASSES}` })
  expect(run('a', '-t', 'works')).toMatchObject({ status: 0, ran: ['a/one'] })
  expect(run('b')).toMatchObject({ status: 1, stdout: expect.stringContaining('The files changed') })
  rmSync(join(cwd, 'new.txt'))
  expect(run('--status').last).toBe('Files: 1 passed, 0 failed, 2 left')
})

const files = (stage: string, ...seconds: number[]) =>
  seconds.map((each, at) => ({ path: `${stage}${at}`, stage, seconds: each }))
const secondsOf = (some: { seconds: number }[]) => some.map(({ seconds }) => seconds)

test('shards have about the same duration', () => {
  const all = files('processes', 10, 60, 20, 50, 40)
  expect([1, 2].map((shard) => secondsOf(shardOf(all, shard, 2)))).toEqual([
    [10, 60, 20],
    [50, 40],
  ])
})

test('a batch has files of one stage that fit the time, and at least one', () => {
  const all = [...files('simulations', 10, 70, 40, 30), ...files('processes', 1)]
  expect(secondsOf(nextBatch(all, 60, 2))).toEqual([70, 40, 10])
  expect(secondsOf(nextBatch(all, 1, 2))).toEqual([70])
  expect(secondsOf(nextBatch(files('processes', 200, 150, 100), 3_600, 2))).toEqual([200, 100])
})

test.each([
  ['--minutes soon', '--minutes needs a number above 0, not "soon"'],
  ['--minutes', '--minutes takes a value'],
  ['--again=no', '--again takes no value'],
  ['--shard 3/2', '--shard needs K/N'],
  ['--minutes 5 --bail 1', '--minutes cannot be combined with --bail'],
])('%s is refused', (args, message) => {
  expect(() => optionsOf(args.split(' '))).toThrow(message)
})
