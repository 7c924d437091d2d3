import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  chownSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { openDataDirectory, openExistingDataDirectory, prepareDataDirectory } from '../../../src/data-dir/data-dir.ts'
import { StoredIncarnations } from '../../../src/data-dir/incarnations.ts'
import { acquireLock, findHolder } from '../../../src/data-dir/lock.ts'
import { processStartTime } from '../../../src/data-dir/process-start-time.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-folder-'))
let count = 0

function emptyFolder(): string {
  const path = join(root, String(++count))
  mkdirSync(path)
  return path
}

/** Spawns an idle process, to provide a live pid. */
async function liveProcess(): Promise<{ pid: number; end(): Promise<void> }> {
  const child = spawn(process.execPath, ['-e', 'setInterval(() => {}, 1000)'], { stdio: 'ignore' })
  await once(child, 'spawn')
  return {
    pid: child.pid!,
    end: async () => {
      child.kill('SIGKILL')
      await once(child, 'exit')
    },
  }
}

test('a new data directory is created, marked, locked and released', () => {
  const path = join(root, 'new', 'deep')
  const folder = openDataDirectory(path)
  expect(folder.path).toBe(path)
  expect(JSON.parse(readFileSync(join(path, 'flockmq.json'), 'utf8'))).toMatchObject({
    format: 1,
    hostId: folder.hostId,
  })
  expect(readFileSync(join(path, 'flockmq.pid'), 'utf8').split('\n')[0]).toBe(String(process.pid))
  expect(findHolder(path)).toMatchObject({ pid: process.pid, api: '' })
  folder.lock.publish('http://127.0.0.1:1')
  expect(findHolder(path)).toMatchObject({ pid: process.pid, api: 'http://127.0.0.1:1' })
  folder.lock.release()
  expect(readdirSync(path)).toEqual(['flockmq.json'])
  const again = openDataDirectory(path)
  expect(again.hostId).toBe(folder.hostId)
  again.lock.release()
})

test.skipIf(process.getuid?.() !== 0)('files that root writes to a data directory are handed to its owner', () => {
  const path = emptyFolder()
  openDataDirectory(path).lock.release()
  mkdirSync(join(path, 'store'))
  for (const name of ['', 'flockmq.json', 'store']) chownSync(join(path, name), 12_345, 12_346)
  const folder = openExistingDataDirectory(path)
  writeFileSync(join(path, 'store', 'CURRENT'), 'x')
  folder.lock.release()
  expect(statSync(join(path, 'store', 'CURRENT'))).toMatchObject({ uid: 12_345, gid: 12_346 })
})

test('a mount point and the leftovers of a crashed first start do not count as foreign content', () => {
  const path = emptyFolder()
  mkdirSync(join(path, 'lost+found'))
  for (const name of ['flockmq.json.new', 'flockmq.log', 'flockmq.pid'])
    writeFileSync(join(path, name), '9999999\nx\n\n')
  openDataDirectory(path).lock.release()
  expect(existsSync(join(path, 'flockmq.json'))).toBe(true)
})

test('a directory with foreign content is rejected and left untouched', () => {
  const path = emptyFolder()
  writeFileSync(join(path, 'thesis.tex'), 'x')
  expect(() => openDataDirectory(path)).toThrow(/it contains other files \(thesis\.tex\) and no flockmq\.json/)
  expect(readdirSync(path)).toEqual(['thesis.tex'])
})

const formats: [string, string][] = [
  ['{"format":2,"hostId":"x"}', 'its format 2 is newer than 1'],
  ['{"format":1}', 'damaged or not from FlockMQ'],
  ['{"format":1,"hostId":""}', 'damaged or not from FlockMQ'],
  ['null', 'damaged or not from FlockMQ'],
  ['{"form', 'damaged or not from FlockMQ'],
]
test.each(formats)('the format file %s is refused', (text, problem) => {
  const path = emptyFolder()
  writeFileSync(join(path, 'flockmq.json'), text)
  expect(() => openDataDirectory(path)).toThrow(problem)
  expect(readdirSync(path)).toEqual(['flockmq.json'])
  expect(readFileSync(join(path, 'flockmq.json'), 'utf8')).toBe(text)
})

test('a path that is not a directory is rejected with a one-line error', () => {
  const path = join(emptyFolder(), 'file')
  writeFileSync(path, '')
  expect(() => prepareDataDirectory(path)).toThrow(
    `Cannot use the data directory "${path}": a component of the path is not a directory`,
  )
  expect(() => prepareDataDirectory(join(path, 'x'))).toThrow('a component of the path is not a directory')
})

test('a live process keeps its lock on the directory', async () => {
  const other = await liveProcess()
  const path = emptyFolder()
  writeFileSync(join(path, 'flockmq.pid'), `${other.pid}\n${processStartTime(other.pid)}\nhttp://x\n`)
  expect(findHolder(path)).toEqual({ pid: other.pid, mark: processStartTime(other.pid), api: 'http://x' })
  expect(() => openDataDirectory(path)).toThrow(`in use by process ${other.pid};`)
  await other.end()
  expect(findHolder(path)).toBeNull()
  openDataDirectory(path).lock.release()
})

test('a pid that was reused by another process does not hold the lock', async () => {
  const other = await liveProcess()
  const path = emptyFolder()
  writeFileSync(join(path, 'flockmq.pid'), `${other.pid}\n${processStartTime(other.pid)}9\n\n`)
  expect(findHolder(path)).toBeNull()
  openDataDirectory(path).lock.release()
  await other.end()
})

test('an empty pid file blocks the start only while it is new', () => {
  const path = emptyFolder()
  const file = join(path, 'flockmq.pid')
  writeFileSync(file, '')
  expect(() => acquireLock(path)).toThrow('another flockmq process is starting with this directory')
  utimesSync(file, new Date(Date.now() - 60_000), new Date(Date.now() - 60_000))
  acquireLock(path).release()
  expect(readdirSync(path)).toEqual([])
})

test('only one process at a time replaces a stale pid file', async () => {
  const other = await liveProcess()
  const path = emptyFolder()
  writeFileSync(join(path, 'flockmq.pid'), '9999999\nx\n\n')
  writeFileSync(join(path, 'flockmq.pid.takeover'), `${other.pid}\n${processStartTime(other.pid)}\n\n`)
  expect(() => acquireLock(path)).toThrow('another flockmq process is starting with this directory')
  expect(readFileSync(join(path, 'flockmq.pid'), 'utf8')).toContain('9999999')
  await other.end()
  expect(() => acquireLock(path)).toThrow('try again')
  acquireLock(path).release()
  expect(readdirSync(path)).toEqual([])
})

test('a lock that another process took over is not removed', () => {
  const path = emptyFolder()
  const lock = acquireLock(path)
  writeFileSync(join(path, 'flockmq.pid'), '1\nx\n\n')
  lock.release()
  expect(readdirSync(path)).toEqual(['flockmq.pid'])
})

test('the start time distinguishes processes', async () => {
  const other = await liveProcess()
  expect(processStartTime(process.pid)).toBe(processStartTime(process.pid))
  expect(processStartTime(other.pid)).not.toBeNull()
  expect(processStartTime(other.pid)).not.toBe(processStartTime(process.pid))
  await other.end()
  expect(processStartTime(other.pid)).toBeNull()
})

test('incarnations increase across restarts, and a damaged file prevents the start', () => {
  const path = emptyFolder()
  expect([new StoredIncarnations(path).next(), new StoredIncarnations(path).next()]).toEqual([1, 2])
  const later = new StoredIncarnations(path)
  expect([later.next(), later.next()]).toEqual([3, 4])
  writeFileSync(join(path, 'incarnation'), 'x')
  expect(() => new StoredIncarnations(path).next()).toThrow('damaged')
  expect(later.next()).toBe(5)
})
