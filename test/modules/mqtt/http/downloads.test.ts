import { expect, test, vi } from 'vitest'
import { Downloads } from '../../../../src/mqtt/http/downloads.ts'
import { selectPart } from '../../../../src/mqtt/http/ranges.ts'

const MB = 1_000_000
const clock = { monotonic: () => 0 }

function begin(downloads: Downloads, tenant: string, tag: string) {
  const callbacks: (() => void)[] = []
  const reader = { abort: vi.fn(), onRelease: (callback: () => void) => void callbacks.push(callback) }
  const bytes = downloads.hold(tenant, tag, Buffer.alloc(MB), reader)
  return { bytes, abort: reader.abort, release: () => callbacks.map((callback) => callback()) }
}

test('readers share a payload until the last has finished', () => {
  const downloads = new Downloads(8 * MB, clock)
  const readers = Array.from({ length: 100 }, () => begin(downloads, 'a', 'same'))
  expect(new Set(readers.map(({ bytes }) => bytes)).size).toBe(1)
  for (const { release } of readers.slice(1)) release()
  for (let i = 0; i < 6; i++) begin(downloads, 'a', `other${i}`)
  expect(() => begin(downloads, 'a', 'last')).toThrow('memory for downloads')
  readers[0]!.release()
  expect(begin(downloads, 'a', 'same').bytes === readers[0]!.bytes).toBe(false)
})

test('a tenant that has filled the memory loses its newest download to another', () => {
  const downloads = new Downloads(4.5 * MB, clock)
  const readers = ['1', '2', '3', '4'].map((tag) => begin(downloads, 'a', tag))
  begin(downloads, 'b', '1')
  expect(readers.map(({ abort }) => abort.mock.calls.length)).toEqual([0, 0, 0, 1])
})

test.each([
  [0, 40],
  [10_001, 16],
])('a tenant has 16 reads at a time; if they take %i ms, %i of 40 succeed', async (ms, succeeded) => {
  let nowMs = 0
  const downloads = new Downloads(MB, { monotonic: () => nowMs })
  const read = vi.fn(async () => {})
  const reads = Array.from({ length: 40 }, () => downloads.read('a', read))
  void downloads.read('b', read)
  expect(read).toHaveBeenCalledTimes(17)
  nowMs = ms
  expect((await Promise.allSettled(reads)).filter(({ status }) => status === 'fulfilled')).toHaveLength(succeeded)
})

const select = (headers: Record<string, string>) => selectPart({ method: 'GET', headers }, '"t"', 10)

test.each([
  ['bytes=0-0', 'bytes 0-0/10'],
  ['bytes=3-', 'bytes 3-9/10'],
  ['bytes=3-99999999999999999999', 'bytes 3-9/10'],
  ['bytes=-2', 'bytes 8-9/10'],
  ['bytes=-20', 'bytes 0-9/10'],
  ['bytes=5-2', undefined],
  ['bytes=-', undefined],
  ['bytes=0-1,4-5', undefined],
  ['lines=1-2', undefined],
])('Range: %s selects %s', (range, expected) => {
  expect(select({ range }).headers['Content-Range']).toBe(expected)
})

test('a range needs bytes to select, and a strong match', () => {
  expect(() => select({ range: 'bytes=-0' })).toThrow('outside')
  expect(select({ range: 'bytes=1-', 'if-range': 'W/"t"' }).status).toBe(200)
  expect(select({ range: 'bytes=1-', 'if-match': '"s", "t"' }).status).toBe(206)
  expect(() => select({ range: 'bytes=1-', 'if-match': '"s"' })).toThrow('If-Match')
})
