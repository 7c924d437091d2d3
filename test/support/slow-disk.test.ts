import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import { SlowDisk, skipsSlowDisk } from './slow-disk.ts'
import { until } from './wait.ts'

const skips = skipsSlowDisk()

test.skipIf(skips).each(['fsyncSync', 'fdatasyncSync'])('%s waits until the delay is removed', async (call) => {
  const disk = new SlowDisk()
  onTestFinished(() => disk.end())
  disk.setDelay(3_600_000)
  const [command, ...args] = disk.prefix
  const child = spawn(command!, [...args, process.execPath, '-e', `fs.${call}(fs.openSync(os.tmpdir(), 'r'))`])
  onTestFinished(() => void child.kill())
  const exited = once(child, 'exit')
  await until('a sync is delayed', () => disk.delayedSyncs === 1)
  expect(child.exitCode).toBeNull()
  disk.setDelay(0)
  expect(await exited).toEqual([0, null])
})
