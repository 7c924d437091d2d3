import { closeSync, openSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { processMetrics } from '../../../src/telemetry/process-metrics.ts'

test.runIf(process.platform === 'linux')('open files are counted without listing all connections', async () => {
  const files = Array.from({ length: 300 }, () => openSync('/dev/null', 'r'))
  onTestFinished(() => files.forEach(closeSync))
  const page = await processMetrics().metrics()
  expect(Number(/^process_open_fds (\d+)$/m.exec(page)![1])).toBeGreaterThan(files.length)
  expect(page).toContain('process_cpu_seconds_total')
  expect(page).not.toContain('nodejs_active_')
})
