import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { DurableMarker, readDurable } from '../../../../src/kv/engine/disk/durable-marker.ts'
import { StorageWorker } from '../../../../src/kv/engine/disk/storage-worker.ts'

test('the marker is written before each reply, and one sync within 100 ms covers all writes until then', () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-marker-'))
  const markerPath = join(directory, 'durable')
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
  onTestFinished(() => {
    vi.useRealTimers()
    vi.restoreAllMocks()
    rmSync(directory, { recursive: true })
  })
  const markedAtReplies: (number | null)[] = []
  const port = { on: vi.fn(), close() {}, postMessage: () => void markedAtReplies.push(readDurable(markerPath)) }
  const writer = {
    syncs: 0,
    getInternal: () => undefined,
    putInternal() {},
    resume() {},
    writeGroup() {},
    sync() {},
    close() {},
  }
  new StorageWorker(port, writer, { markerPath, acceptLoss: false, families: [], sharedBuffer: new Uint8Array() })
  const request = port.on.mock.calls[0]![1]
  const startMs = performance.now()
  const syncs: string[] = []
  vi.spyOn(DurableMarker.prototype, 'sync').mockImplementation(() => {
    syncs.push(`batch ${readDurable(markerPath)} at ${performance.now() - startMs} ms`)
  })

  for (let first = 1; first <= 3; first++) {
    request({ type: 'group', inline: null, bytes: 0, first, count: 1, sync: true })
    vi.advanceTimersByTime(60)
  }
  vi.advanceTimersByTime(1_000)
  expect(markedAtReplies).toEqual([0, 1, 2, 3])
  expect(syncs).toEqual(['batch 2 at 100 ms', 'batch 3 at 220 ms'])
  request({ type: 'close' })
})
