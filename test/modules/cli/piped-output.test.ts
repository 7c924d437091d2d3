/** What a real process has written when it exits, although the reader of its pipe is behind. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterAll, expect, test } from 'vitest'
import { builtMain } from '../../support/build.ts'

const KEYS = 10_000
const directory = mkdtempSync(join(tmpdir(), 'flockmq-piped-'))
afterAll(() => rmSync(directory, { recursive: true }))

/** Runs Node.js, and reads the output `late` only once the process has written to the other one. */
async function readLate(late: 'stdout' | 'stderr', args: string[]): Promise<{ code: number; lines: string[] }> {
  const child = spawn(process.execPath, args, { env: {} })
  // Node.js discards the unread output of a child that has exited, unless the stream has this listener.
  child[late].on('readable', () => {})
  const closed = once(child, 'close')
  await once(child[late === 'stdout' ? 'stderr' : 'stdout'], 'data')
  const lines = (await text(child[late])).trimEnd().split('\n')
  return { code: (await closed)[0], lines }
}

async function checkOfUnknownKeys(): Promise<string[]> {
  const file = join(directory, 'unknown.yml')
  writeFileSync(file, Array.from({ length: KEYS }, (_, index) => `unknownKey${index}: 1\n`).join(''))
  return [await builtMain(), 'config', 'check', '--no-files', '-c', file]
}

test('config check reports 10,000 unknown keys in full, and searches suggestions for only 100', async () => {
  const announceWrites = `const { write } = process.stderr
    process.stderr.write = (...args) => { write.apply(process.stderr, args); process.stdout.write('written') }`
  const preload = `data:text/javascript,${encodeURIComponent(announceWrites)}`
  const { code, lines } = await readLate('stderr', ['--import', preload, ...(await checkOfUnknownKeys())])
  expect([code, lines.length]).toEqual([2, KEYS])
  expect(lines.at(-1)).toMatch(/^flockmq: unknownKey9999 \(.*:10000\): unknown key$/)
  expect(lines.filter((line) => line.includes('(keys of the top level: '))).toHaveLength(100)
})

test('a command keeps its exit code if the reader of standard error has left', async () => {
  const args = [await builtMain(), 'config', 'check', '--no-files', '--set', 'unknown=1']
  const child = spawn(process.execPath, args, { env: {} })
  child.stderr.destroy()
  expect((await once(child, 'close'))[0]).toBe(2)
})

test('an exiting node writes the log lines that it has buffered', async () => {
  // The clock stands still, so that the time limit for the reader cannot pass.
  const program = `import { createLogger } from ${JSON.stringify(resolve('src/telemetry/logging.ts'))}
    performance.now = () => 1
    process.stdout.write('')
    const log = createLogger({ level: 'info', format: 'json' })
    for (let line = 0; line < 500; line++) log.info({ line }, 'x'.repeat(1000))
    process.stderr.write('exiting')
    process.exit(1)`
  const { code, lines } = await readLate('stdout', ['--input-type=module', '-e', program])
  expect(code).toBe(1)
  expect(lines.map((line) => JSON.parse(line).line)).toEqual(Array.from({ length: 500 }, (_, index) => index))
})

test('commands end through exitAfterOutput', () => {
  const files = globSync(['src/main.ts', 'src/{cli,command}/**/*.ts', 'src/features/**/*.ts'])
  expect(files.filter((file) => readFileSync(file, 'utf8').includes('process.exit(')).sort()).toEqual([
    // A second signal exits immediately.
    'src/cli/bench/flags.ts',
    // A node must not wait for a blocked pipe.
    'src/cli/commands/start.ts',
    'src/cli/node-commands.ts',
    'src/command/exit.ts',
    // It calls `afterOutput` itself.
    'src/features/users/cli/import.ts',
  ])
})
