/** Other users must not be able to read the store, whatever mode the data directory was created with. */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { makePrivate } from '../../../src/base/io/private-files.ts'
import { startBroker } from '../../../src/index.ts'

const root = fs.mkdtempSync(join(tmpdir(), 'flockmq-modes-'))
const umask = process.umask(0o022)

afterAll(() => {
  process.umask(umask)
  fs.rmSync(root, { recursive: true })
})

/** Lists the files under `path` that the group or other users can reach and read. */
function exposed(path: string, name = ''): string[] {
  const stats = fs.statSync(join(path, name))
  if (!stats.isDirectory()) return stats.mode & 0o044 ? [name] : []
  return stats.mode & 0o011 ? fs.readdirSync(join(path, name)).flatMap((each) => exposed(path, join(name, each))) : []
}

test.each(['rocksdb', 'lmdb'] as const)(
  '%s in a directory of mode 0755, new or from an earlier version',
  async (engine) => {
    const data = join(root, engine)
    fs.mkdirSync(data, { mode: 0o755 })
    for (let start = 0; start < 2; start++) {
      const broker = await startBroker({ node: { data }, store: { engine }, log: { level: 'error' } })
      await broker.publish('a', 'b', { qos: 1, retain: true })
      const found = exposed(data).sort()
      await broker.stop()
      expect(found).toEqual(['flockmq.lock', 'flockmq.pid'])
      expect(fs.statSync(data).mode & 0o777).toBe(0o755)
      expect(process.umask(0o022)).toBe(0o022)
      fs.mkdirSync(join(data, 'workers/retired'), { recursive: true })
      fs.writeFileSync(join(data, 'workers/left-over'), '')
      for (const name of fs.readdirSync(data, { recursive: true, encoding: 'utf8' }))
        fs.chmodSync(join(data, name), 0o755)
    }
  },
)

test("the entries of another user's directory are made private instead, and a failure is reported", () => {
  const { chmodSync } = fs
  // A path that ends in "foreign" stands for one that belongs to another user.
  fs.chmodSync = (path, mode) => {
    if (String(path).endsWith('foreign')) throw Object.assign(new Error('not permitted'), { code: 'EPERM' })
    chmodSync(path, mode)
  }
  syncBuiltinESMExports()
  onTestFinished(() => {
    fs.chmodSync = chmodSync
    syncBuiltinESMExports()
  })
  const volume = join(root, 'foreign')
  fs.mkdirSync(join(volume, 'rocksdb'), { recursive: true })
  fs.writeFileSync(join(volume, 'rocksdb/000001.log'), '')
  expect(makePrivate(volume)).toBe(true)
  expect(exposed(volume)).toEqual([])
  fs.writeFileSync(join(volume, 'also-foreign'), '')
  expect(makePrivate(volume)).toBe(false)
})
