import { spawnSync } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, describe, expect, test } from 'vitest'
import { lockWithCommand } from '../../../src/data-dir/file-lock.ts'
import { acquireLock, findHolder } from '../../../src/data-dir/lock.ts'
import { ANY_PORTS, endAll, runCli, spawnCli } from '../cli/run-cli.ts'

/** Runs a command as a container does: as pid 1 of new PID and network namespaces. */
const CONTAINER = [
  ...['unshare', '--user', '--map-root-user', '--pid', '--fork', '--kill-child', '--mount-proc', '--net'],
  ...['sh', '-c', 'ip link set lo up && exec "$@"', 'sh'],
]
const hasNamespaces = spawnSync(CONTAINER[0]!, [...CONTAINER.slice(1), 'true']).status === 0
if (!hasNamespaces) console.warn('Skipping the container tests of the directory lock: namespaces are not available')

const root = mkdtempSync(join(tmpdir(), 'flockmq-lock-'))
const newDirectory = () => mkdtempSync(join(root, 'data-'))

afterEach(endAll)
afterAll(() => rmSync(root, { recursive: true, force: true }))

describe.skipIf(!hasNamespaces)('two containers on one volume', () => {
  const refused = { code: 1, stdout: '', stderr: expect.stringMatching(/^flockmq: .*in another container.*\n$/) }

  test.each(['rocksdb', 'lmdb'])('with %s only one runs, until it is killed', async (engine) => {
    const data = newDirectory()
    const start = ['start', '--data', data, ...ANY_PORTS, '--set', `store.engine=${engine}`]
    const first = await spawnCli(start, { prefix: CONTAINER })
    await first.waitFor(/^ready .* pid 1,/m)
    const pidFile = readFileSync(join(data, 'flockmq.pid'), 'utf8')
    for (const command of [start, ['check', data], ['stop', '--data', data]]) {
      expect(await runCli(command, { prefix: CONTAINER })).toEqual(refused)
    }
    expect(readFileSync(join(data, 'flockmq.pid'), 'utf8')).toBe(pidFile)

    // An older release takes no lock of its own, and writes no namespace.
    rmSync(join(data, 'flockmq.lock'))
    writeFileSync(join(data, 'flockmq.pid'), '1\nanother boot\n\n')
    expect(await runCli(start, { prefix: CONTAINER })).toEqual(refused)

    first.kill('SIGKILL')
    await first.finished
    await (await spawnCli(start, { prefix: CONTAINER })).waitFor(/^ready /m)
  })
})

test('a second lock fails even if the pid file was deleted', () => {
  const data = newDirectory()
  const lock = acquireLock(data)
  rmSync(join(data, 'flockmq.pid'))
  expect(() => acquireLock(data)).toThrow('it is in use by')
  lock.release()
  acquireLock(data).release()
})

test('a pid of another namespace is never taken for a local process, even if its start time matches', () => {
  const data = newDirectory()
  const lock = acquireLock(data)
  const file = join(data, 'flockmq.pid')
  const [pid, mark] = readFileSync(file, 'utf8').split('\n')
  writeFileSync(file, `${pid}\n${mark}\n\npid:[1]\n`)
  expect(() => findHolder(data)).toThrow('in another container')
  lock.release()
  expect(findHolder(data)).toBeNull()
})

test.skipIf(process.platform !== 'linux')('the flock command holds a lock until the file is closed', () => {
  const file = join(newDirectory(), 'lock')
  const [first, second] = [openSync(file, 'w'), openSync(file, 'w')]
  expect([lockWithCommand(first, 'exclusive'), lockWithCommand(second, 'shared')]).toEqual(['locked', 'busy'])
  closeSync(first)
  expect(lockWithCommand(second, 'exclusive')).toBe('locked')
  closeSync(second)
})
