/** The behaviour of other platforms, imitated in real processes. See docs/start/installation.md#supported-platforms. */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, statfsSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, expect, test } from 'vitest'
import { NODE_FLAGS } from '../../../deploy/node-flags.ts'
import { diskSpace } from '../../../src/kv/engine/disk/disk-space.ts'
import { markingThreadFlags } from '../../../src/node/launch-settings.ts'
import { cores } from '../../../src/process/cgroup.ts'
import { builtMain } from '../../support/build.ts'
import { ANY_PORTS, endAll, runCli, spawnCli } from '../cli/run-cli.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-platforms-'))
afterEach(endAll)
afterAll(() => rmSync(root, { recursive: true, force: true }))

const startArgs = (data: string, engine: string) => [
  ...['start', '--data', join(root, data), '--set', `store.engine=${engine}`],
  ...ANY_PORTS,
]

/** A preload that makes `fsyncSync` fail with `code` if `condition`, an expression over `handle`, is true. */
const failingFsync = (condition: string, code: string) => `
  import fs from 'node:fs'
  import { syncBuiltinESMExports } from 'node:module'
  const { fsyncSync } = fs
  fs.fsyncSync = (handle) => {
    if (${condition}) throw Object.assign(new Error('${code}: fsync'), { code: '${code}' })
    fsyncSync(handle)
  }
  syncBuiltinESMExports()`
const IS_DIRECTORY = 'fs.fstatSync(handle).isDirectory()'

const hasBusybox = spawnSync('busybox', ['true']).status === 0
const PRINT_ARGUMENTS = 'console.log(JSON.stringify([process.execArgv, process.argv.slice(2)])); process.exit()'

test.skipIf(!hasBusybox && !process.env.CI)(
  'the command passes the heap flags to Node.js, also under BusyBox (skipped where busybox is not installed)',
  async () => {
    const link = join(root, 'flock mq')
    symlinkSync(await builtMain(), link)
    expect(readFileSync(link, 'utf8').split('\n', 1)).toEqual(['#!/bin/sh'])
    const env = { ...process.env, NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(PRINT_ARGUMENTS)}` }
    const args = ['start', '-m', 'two words', '', '$HOME']
    for (const [program, ...rest] of [[link], ['busybox', 'sh', link], ['build/flockmq']]) {
      const output = execFileSync(program!, [...rest, ...args], { env, encoding: 'utf8' })
      expect(JSON.parse(output)).toEqual([[...NODE_FLAGS, ...markingThreadFlags(cores())], args])
    }
  },
)

test('the launcher keeps variables with a hyphen in their names', async () => {
  const env = { ...process.env, 'FLOCKMQ_MQTT_LISTENERS_MY-LAN_PORT': '1999' }
  const output = execFileSync(await builtMain(), ['config', 'print'], { env, encoding: 'utf8', cwd: root })
  expect(output).toMatch(/my-lan:.*port: 1999/s)
})

test('a node starts and passwd works where a directory cannot be synced, as on Windows', async () => {
  const preload = failingFsync(IS_DIRECTORY, 'EPERM')
  const node = await spawnCli(startArgs('windows', 'lmdb'), { preload })
  await node.waitFor(/^ready /m)
  const users = join(root, 'users.yml')
  expect(await runCli(['passwd', users, 'alice', '--stdin'], { preload, input: 'correct horse\n' })).toMatchObject({
    code: 0,
  })
  expect(readFileSync(users, 'utf8')).toContain('alice')
})

test('an I/O error of a directory sync stops the start', async () => {
  const result = await runCli(startArgs('broken', 'lmdb'), { preload: failingFsync(IS_DIRECTORY, 'EIO') })
  expect(result).toMatchObject({ code: 1, stderr: expect.stringContaining('EIO') })
})

test('with RocksDB on macOS, a write is acknowledged only after the drive cache is flushed', async () => {
  const trigger = join(root, 'flush-fails')
  const preload = `${failingFsync(`!isMainThread && fs.existsSync(${JSON.stringify(trigger)})`, 'EIO')}
    import { isMainThread } from 'node:worker_threads'
    if (!isMainThread) Object.defineProperty(process, 'platform', { value: 'darwin' })`
  // The variable makes the binding load the binary of the real platform.
  const node = await spawnCli(startArgs('macos', 'rocksdb'), {
    preload,
    env: { npm_config_platform: process.platform },
  })
  await node.waitFor(/^ready /m)
  const retain = () => runCli(['pub', '--data', join(root, 'macos'), '-t', 'a', '-m', 'b', '-q', '1', '--retain'])
  expect((await retain()).code).toBe(0)
  writeFileSync(trigger, '')
  expect((await retain()).code).not.toBe(0)
  expect(await node.finished).toMatchObject({ code: 1 })
  expect(node.stdout + node.stderr).toContain('EIO: fsync')
})

test('with an old libstdc++, a new node uses LMDB and a RocksDB node names the missing library', async () => {
  const preload = `
    const { dlopen } = process
    process.dlopen = (module, path, ...rest) => {
      if (path.includes('rocksdb')) throw new Error("libstdc++.so.6: version \`GLIBCXX_3.4.30' not found")
      return dlopen(module, path, ...rest)
    }`
  const node = await spawnCli(startArgs('fallback', 'auto'), { preload })
  await node.waitFor(/^ready /m)
  expect(node.stdout + node.stderr).toMatch(/LMDB.*needs GLIBCXX 3\.4\.30|needs GLIBCXX 3\.4\.30.*LMDB/)
  const { code, stderr } = await runCli(startArgs('refused', 'rocksdb'), { preload })
  expect(code).toBe(1)
  expect(stderr).toMatch(/needs GLIBCXX 3\.4\.30.*store\.engine=lmdb/)
})

test('free space is counted in fragments, not in the preferred I/O size', () => {
  const virtiofs = { ...statfsSync(root), blocks: 100, bavail: 10, bsize: 1024 * 1024, frsize: 512 }
  expect(diskSpace(virtiofs)).toEqual({ freeBytes: 5_120, totalBytes: 51_200 })
  const [frsize, blocks] = String(execFileSync('stat', ['-f', '-c', '%S %b', root])).split(' ')
  expect(diskSpace(statfsSync(root)).totalBytes).toBe(Number(frsize) * Number(blocks))
})
