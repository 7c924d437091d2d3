import { performance } from 'node:perf_hooks'
import { readBoundedFileSync } from '../base/io/bounded-read.ts'

/**
 * Returns a function that reads the total time in ms for which the event loop has had work. That is more than its CPU
 * time if a CPU quota or other processes delay it.
 *
 * Node.js counts the loop as idle until it returns from polling, even if an event has arrived and the thread waits for
 * a core. Linux reports that wait, so the larger of the two measurements counts.
 */
export function busyTime(): () => number {
  let before = { loopMs: 0, threadMs: 0 }
  let totalMs = 0
  return () => {
    const now = { loopMs: performance.eventLoopUtilization().active, threadMs: runnableMs() ?? before.threadMs }
    totalMs += Math.max(now.loopMs - before.loopMs, now.threadMs - before.threadMs)
    before = now
    return totalMs
  }
}

/** Returns the total CPU time of this process in ms. */
export function cpuTimeMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1_000
}

/** Returns the time that this thread has spent on a core or waiting for one, or null if the system does not report it. */
function runnableMs(): number | null {
  if (process.platform !== 'linux') return null
  try {
    const [runningNs, waitingNs] = readBoundedFileSync('/proc/thread-self/schedstat', 256).toString().split(' ')
    return (Number(runningNs) + Number(waitingNs)) / 1e6 || null
  } catch {
    return null
  }
}
