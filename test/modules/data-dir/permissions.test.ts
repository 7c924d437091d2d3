import { spawnSync } from 'node:child_process'
import {
  chownSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { BrokerError, errorMessage } from '../../../src/base/errors.ts'
import { ordinaryPathsInJson } from '../../../src/base/text/pinned-paths.ts'
import { describeFailure } from '../../../src/command/report-error.ts'
import { readRecord } from '../../../src/data-dir/node-record.ts'
import { PinnedDirectory } from '../../../src/data-dir/pinned-directory.ts'
import { ANY_PORTS, endAll, type RunOptions, runCli, spawnCli } from '../cli/run-cli.ts'

const USER = 54_321
const AS_USER = {
  preload: `if (process.getuid() === 0) { process.setgroups([]); process.setgid(${USER}); process.setuid(${USER}) }`,
}
const canSwitchUser = spawnSync('test', ['-r', resolve('package.json')], { uid: USER, gid: USER }).status === 0

let directory: string
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'flockmq-permissions-'))
})
afterEach(async () => {
  await endAll()
  rmSync(directory, { recursive: true, force: true })
})

test('errors and log lines name the ordinary path, even after the pinned directory is closed', () => {
  const path = join(directory, 'a "quoted" name')
  mkdirSync(path)
  const pinned = new PinnedDirectory(path)
  pinned.close()
  const [text, shown] = [`open ${pinned.path}/file`, `open ${path}/file`]
  expect(new BrokerError('STORAGE_FAILED', text).message).toBe(shown)
  expect(errorMessage(new Error(text))).toBe(shown)
  expect(describeFailure(new Error(text)).message).toContain(shown)
  expect(JSON.parse(ordinaryPathsInJson(JSON.stringify(text)))).toBe(shown)
})

describe.skipIf(!canSwitchUser)('as another user than root', () => {
  beforeEach(() => chownSync(directory, USER, USER))

  async function startsAfterRoot(engine: string, file: string): Promise<void> {
    const start = ['start', '--data', directory, '--set', `store.engine=${engine}`, ...ANY_PORTS]
    const serve = async (options: RunOptions) => {
      const node = await spawnCli(start, options)
      await node.waitFor(/^ready/m)
      node.kill('SIGTERM')
      await node.finished
    }
    await serve({})
    for (const name of readdirSync(directory, { recursive: true, encoding: 'utf8' })) {
      if (name !== file) chownSync(join(directory, name), USER, USER)
    }
    const record = readFileSync(join(directory, 'node.json'))
    const { code, stderr } = await runCli(start, AS_USER)
    expect(code).toBe(1)
    expect(stderr).toContain(`"${join(directory, file)}" belongs to user root`)
    expect(stderr).toContain(`\`sudo chown -R ${USER} ${directory}\``)
    expect(readFileSync(join(directory, 'node.json'))).toEqual(record)

    chownSync(join(directory, file), USER, USER)
    writeFileSync(join(directory, 'notes-of-the-operator'), '', { mode: 0o600 })
    await serve(AS_USER)
    expect(readRecord(directory)).toMatchObject({ phase: 'sound', findings: [] })
  }

  test('a start names the file that root left, and finds no damage', () => startsAfterRoot('rocksdb', 'cluster.json'))

  test.for([
    ['rocksdb', 'store/rocksdb/LOCK'],
    ['lmdb', 'store/lmdb/data.mdb'],
  ] as const)('a start on %s names %s', { tags: 'long' }, ([engine, file]) => startsAfterRoot(engine, file))

  test('an error names the closed directory that a link leads into', async () => {
    const [closed, link] = [join(directory, 'closed'), join(directory, 'flockmq.yml')]
    mkdirSync(closed, { mode: 0o700 })
    symlinkSync('closed/flockmq.yml', link)
    const { stderr } = await runCli(['config', 'check', '-c', link], AS_USER)
    expect(stderr).toContain(`"${closed}" belongs to user root with mode 0700, and this process runs as user ${USER}`)
  })
})
