import { statfsSync } from 'node:fs'
import { expect, onTestFinished, test, vi } from 'vitest'
import { trackMappedDatabase, unreclaimableBytes } from '../../../../src/base/io/process-memory.ts'
import { openEnvironment } from '../../../../src/kv/engine/lmdb/environment.ts'
import { MemoryGuard } from '../../../../src/mqtt/memory/guard.ts'
import { newDirectory } from '../../kv/engine/disk-engine.ts'

const MIB = 1024 * 1024
const TMPFS = 0x01021994

test('the pages of an LMDB file that was read do not count towards the memory limit', ({ skip }) => {
  const path = newDirectory()
  if (process.platform !== 'linux' || statfsSync(path).type === TMPFS)
    skip('This needs Linux and a directory on a disk')
  const { environment, internal } = openEnvironment(path, { mapBytes: 1024 * MIB, families: [] })
  onTestFinished(() => environment.close())
  const value = Buffer.alloc(4 * MIB, 1)
  const keys = Array.from({ length: 40 }, (_, n) => Buffer.of(n))
  for (const key of keys) internal.putSync(key, value)
  for (const key of keys) expect(internal.get(key)?.length).toBe(value.length)
  const guard = new MemoryGuard(Number.POSITIVE_INFINITY, { monotonic: () => 0 })
  expect(guard.check(process.memoryUsage.rss() - 150 * MIB)).toBeNull()
  expect(guard.check(16 * MIB)).toBe('its memory is above mqtt.limits.processBytesMax')
})

test('on Linux, anonymous and shared memory count', () => {
  const status = 'VmRSS:\t  900000 kB\nRssAnon:\t  1000 kB\nRssFile:\t  898976 kB\nRssShmem:\t      24 kB\n'
  expect(unreclaimableBytes(status)).toBe(MIB)
})

test('elsewhere, the resident set size counts, unless it includes a mapped database', () => {
  const rss = vi.spyOn(process.memoryUsage, 'rss').mockReturnValue(2 ** 40)
  onTestFinished(() => rss.mockRestore())
  const untrack = trackMappedDatabase()
  expect(unreclaimableBytes('')).toBeGreaterThan(process.memoryUsage().heapUsed)
  expect(unreclaimableBytes('')).toBeLessThan(2 ** 34)
  untrack()
  expect(unreclaimableBytes('')).toBe(2 ** 40)
})
