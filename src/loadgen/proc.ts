/** CPU time and resident memory of another process, from Linux's /proc (proc(5)). */
import { readFileSync } from 'node:fs'

/** USER_HZ: the kernel reports CPU time to user space in hundredths of a second on every Linux architecture of today. */
const ticksPerSecond = 100

/** User and system time of all threads of the process and of its children, even exited ones, in microseconds; null when it is gone. */
export function cpuMicros(pid: number): number | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'latin1')
    const own = parseCpuMicros(stat) + parseCpuMicros(stat, 'exited children')
    return childrenOf(pid).reduce((sum, child) => sum + (cpuMicros(child) ?? 0), own)
  } catch {
    return null
  }
}

/**
 * Parses fields 14 and 15 of /proc/<pid>/stat, or 16 and 17. They are counted from the last ')', because the process name
 * may contain spaces and parentheses.
 */
export function parseCpuMicros(stat: string, of: 'process' | 'exited children' = 'process'): number {
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  const first = of === 'process' ? 11 : 13
  return ((Number(fields[first]) + Number(fields[first + 1])) * 1_000_000) / ticksPerSecond
}

/** Returns the resident memory of a process and its child processes in MiB, or null if the process has exited. */
export function rssMib(pid: number, field: 'VmRSS' | 'RssAnon' = 'VmRSS'): number | null {
  try {
    const kib = new RegExp(String.raw`^${field}:\s+(\d+) kB`, 'm').exec(
      readFileSync(`/proc/${pid}/status`, 'latin1'),
    )?.[1]
    if (kib === undefined) return null
    return childrenOf(pid).reduce((sum, child) => sum + (rssMib(child, field) ?? 0), Number(kib) / 1024)
  } catch {
    return null
  }
}

/**
 * Returns the ids of the processes that the main thread of `pid` has started. Returns an empty list if the kernel does
 * not provide them.
 */
export function childrenOf(pid: number): number[] {
  try {
    return readFileSync(`/proc/${pid}/task/${pid}/children`, 'latin1').split(' ').filter(Boolean).map(Number)
  } catch {
    return []
  }
}
