import { execFileSync } from 'node:child_process'
import { readFileSync, readlinkSync } from 'node:fs'

/**
 * Returns a process's start time as text that distinguishes processes with the same pid, or null if the process is not
 * running. On Linux it is the boot id and the ticks since boot from /proc; elsewhere it comes from `ps`.
 */
export function processStartTime(pid: number): string | null {
  return process.platform === 'linux' ? linuxMark(pid) : otherMark(pid)
}

/** Identifies the PID namespace of this process. A pid means nothing outside of its namespace. */
export function pidNamespace(): string {
  try {
    return readlinkSync('/proc/self/ns/pid')
  } catch {
    return 'none'
  }
}

function linuxMark(pid: number): string | null {
  try {
    // The main thread has the start time of its process. QEMU's user-mode emulation, which runs containers of another
    // architecture, gives a process a made-up /proc/PID/stat of itself, but leaves the thread's file as it is.
    const stat = readFileSync(`/proc/${pid}/task/${pid}/stat`, 'latin1')
    // Parse the line from after the parenthesized command name, which may contain any character. The process
    // state is field 3 and the start time is field 22 (proc(5)).
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    if (fields[0] === 'Z' || fields[0] === 'X') return null
    return `${readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim()} ${fields[19]}`
  } catch {
    return null
  }
}

function otherMark(pid: number): string | null {
  try {
    return execFileSync('ps', ['-o', 'lstart=', '-p', String(pid)], { encoding: 'utf8' }).trim() || null
  } catch {
    return null
  }
}
