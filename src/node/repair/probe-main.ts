/** A child process that opens, writes and reads a store, to find out whether that crashes the storage engine. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { silentLogger } from '../../base/logging.ts'
import { openEngine } from '../../data-dir/engine.ts'
import { FAMILIES } from '../../kv/engine/engine.ts'
import { rowsOf } from '../../kv/engine/scan.ts'
import type { ProbeRequest } from './probe.ts'

const READ_MS_MAX = 10_000
const ROWS_PER_TURN = 256

/** Ends without running native destructors, so that only the store can cause a crash. */
function end(): void {
  process.kill(process.pid, 'SIGKILL')
}

async function probe({ options, context }: ProbeRequest): Promise<void> {
  const engine = await openEngine(options, { ...context, log: silentLogger, onDiskFailure: end })
  await engine.write({ writes: [], sync: true })
  const endMs = performance.now() + READ_MS_MAX
  let rows = 0
  for (const family of FAMILIES) {
    for (const _row of rowsOf(engine.cursor(family, {}, { onSkip: () => {} }))) {
      if (++rows % ROWS_PER_TURN === 0) await nextTurn()
      if (performance.now() > endMs) return
    }
  }
}

process.on('disconnect', end)
process.once('message', (request: ProbeRequest) => void probe(request).then(end, end))
