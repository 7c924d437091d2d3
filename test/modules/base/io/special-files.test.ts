/** Paths that name a pipe, a device, a socket or a directory where a file is expected. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdirSync, mkdtempSync, openSync, rmSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import {
  readBoundedFile,
  readBoundedFileSync,
  readRegularFile,
  readStartupFileSync,
  withoutStalling,
} from '../../../../src/base/io/bounded-read.ts'
import { readListFile } from '../../../../src/base/io/text-file.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { loadTls } from '../../../../src/base/net/client-tls.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { readConfigFile } from '../../../../src/config/config-file.ts'
import { readSecretFile } from '../../../../src/config/references.ts'
import { loadCredentials } from '../../../../src/mqtt/listener/certificates.ts'
import { loadPlugin } from '../../../../src/plugin/loader.ts'

const folder = mkdtempSync(join(tmpdir(), 'flockmq-special-'))
afterAll(() => rmSync(folder, { recursive: true }))

let pipes = 0
function namedPipe(): string {
  const path = join(folder, `pipe-${pipes++}.js`)
  execFileSync('mkfifo', [path])
  return path
}

const READERS = { readBoundedFile, readRegularFile, readStartupFileSync }

test.each(Object.entries(READERS))('%s refuses a device, a directory, a socket and a huge file', async (name, read) => {
  const socket = join(folder, name)
  const server = createServer().listen(socket)
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const huge = join(folder, 'huge')
  writeFileSync(huge, '')
  truncateSync(huge, 2 ** 33)
  const attempt = async (path: string) => read(path, 2 ** 32)
  await expect(attempt('/dev/zero')).rejects.toThrow('it is a device, not a regular file')
  await expect(attempt(folder)).rejects.toThrow('it is a directory')
  await expect(attempt(socket)).rejects.toThrow('it is a socket, not a regular file')
  await expect(attempt(huge)).rejects.toThrow('it is larger than 4294967296 bytes')
})

test.each(Object.entries(READERS))('%s follows the links of a Kubernetes secret', async (name, read) => {
  const mount = join(folder, `mount-${name}`)
  mkdirSync(join(mount, '..2026'), { recursive: true })
  writeFileSync(join(mount, '..2026', 'key'), 'secret')
  symlinkSync('..2026', join(mount, '..data'))
  symlinkSync('..data/key', join(mount, 'key'))
  expect(String(await read(join(mount, 'key'), 100))).toBe('secret')
})

test.each(Object.entries({ readBoundedFile, readStartupFileSync, readBoundedFileSync }))(
  '%s reads /dev/null, and a pipe whose writer pauses',
  async (_name, read) => {
    expect(await read('/dev/null', 100)).toHaveLength(0)
    const path = namedPipe()
    const writer = spawn('sh', ['-c', 'echo; exec > "$0"; printf a; sleep 0.05; head -c 200000 /dev/zero', path])
    onTestFinished(() => void writer.kill())
    await once(writer.stdout, 'data')
    expect(await read(path, 1 << 20)).toHaveLength(200_001)
  },
)

test.each(['ca', 'cert', 'key'])('an outgoing connection refuses a pipe as tls.%s', async (name) => {
  const options = { ca: null, cert: null, key: null, serverName: null, verify: true, [name]: namedPipe() }
  await expect(loadTls(options)).rejects.toThrow(`Cannot read tls.${name}: it is a named pipe, not a regular file`)
})

test('pipes without a writer hold no thread, and fail with their cause', async () => {
  const path = namedPipe()
  const reads = [
    ...Array.from({ length: 16 }, () => readListFile(path)),
    loadCredentials('api', { cert: path, key: path, ca: null, crl: null }),
  ].map((read) => read.catch((error) => error.message))
  const other = readRegularFile('package.json', 1 << 20).then(() => 'another file')
  expect(await Promise.race([other, ...reads])).toBe('another file')
  for (const problem of await Promise.all(reads)) {
    expect(problem).toMatch(/it is a pipe that no process writes to; use a regular file$/)
  }
})

test('a reload does not wait for a pipe without a writer, or with a silent one', () => {
  const path = namedPipe()
  expect(withoutStalling(() => readConfigFile(path))).toEqual([expect.stringContaining('no process writes to')])
  const writer = openSync(path, 'r+')
  onTestFinished(() => closeSync(writer))
  expect(() => withoutStalling(() => readSecretFile(path))).toThrow('whose writer did not finish in time')
})

test('a pipe is refused as a plugin', async () => {
  const context = { clock: systemClock, logger: silentLogger }
  await expect(loadPlugin('auth', namedPipe(), folder, context)).rejects.toThrow('it is a named pipe')
})
