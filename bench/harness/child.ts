/** Starts child processes pinned to a core. */
import { type ChildProcess, type StdioOptions, spawn, spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { childrenOf } from '../../src/loadgen/proc.ts'

export const brokerCore = 0
export const generatorCore = 1

const pinned = availableParallelism() >= 2 && spawnSync('taskset', ['-V']).status === 0
/** Thousands of connections need more descriptors than a shell's usual 1,024. */
const raiseFiles = 'ulimit -n "$(ulimit -Hn)"; exec "$@"'
const alive = new Set<ChildProcess>()
process.once('exit', () => {
  for (const child of alive) child.kill('SIGKILL')
})
const niceMin = -20
export const mayGoFirst = pinned && process.getuid?.() === 0
const outputBytesMax = 8192
const stopTimeoutMs = 5000

export interface Child {
  process: ChildProcess
  pid: number
  /** Returns the last 8 KiB of its output, for error messages. */
  output(): string
  /** Sends SIGTERM, then SIGKILL after `msMax` (5 s). Resolves when the process has exited. */
  stop(msMax?: number): Promise<void>
}

export interface ChildOptions {
  ipc?: boolean
  /** Run at idle priority, using only the CPU time that other processes leave. */
  yields?: boolean
  /** Run at the highest priority. Takes effect only as root. */
  first?: boolean
}

/**
 * Starts a command on one core, or on all if `core` is null or taskset is missing. The wrappers exec the command, so
 * the pid is the command's own.
 */
export function startPinned(
  core: number | null,
  command: string,
  args: readonly string[],
  { ipc = false, yields = false, first = false }: ChildOptions = {},
): Child {
  const pin = pinned && core !== null ? ['taskset', '-c', String(core)] : []
  // Prefer SCHED_IDLE: a process that is only niced finishes its time slice before a waking process can run.
  if (yields) pin.push(...(pinned ? ['chrt', '--idle', '0'] : ['nice', '-n', '19']))
  const isFirst = first && mayGoFirst
  if (isFirst) pin.push('nice', '-n', String(niceMin))
  const stdio: StdioOptions = ipc ? ['ignore', 'pipe', 'pipe', 'ipc'] : ['ignore', 'pipe', 'pipe']
  const child = spawn('sh', ['-c', raiseFiles, 'sh', ...pin, command, ...args], { stdio, detached: isFirst })
  if (isFirst) raiseSession(child.pid)
  alive.add(child)
  let output = ''
  const keep = (data: Buffer) => {
    output = (output + data.toString()).slice(-outputBytesMax)
  }
  child.stdout?.on('data', keep)
  child.stderr?.on('data', keep)
  const gone = new Promise<void>((resolve) => {
    child.once('exit', () => {
      alive.delete(child)
      resolve()
    })
    child.once('error', (error) => {
      output += error.message
      resolve()
    })
  })
  const stop = async (msMax = stopTimeoutMs) => {
    if (child.exitCode !== null || child.signalCode !== null) return
    child.kill('SIGTERM')
    const timer = setTimeout(() => child.kill('SIGKILL'), msMax)
    await gone
    clearTimeout(timer)
  }
  return { process: child, pid: child.pid ?? 0, output: () => output, stop }
}

/** Pins a running process, and the children that it starts later, to the generator's core. Does nothing without taskset. */
export function moveToGeneratorCore(pid: number): void {
  if (pinned) spawnSync('taskset', ['-a', '-p', '-c', String(generatorCore), String(pid)])
}

/**
 * Raises the priority of the process's autogroup, because Linux may divide a core between sessions before it considers
 * nice values. See sched(7).
 */
function raiseSession(pid: number | undefined): void {
  try {
    writeFileSync(`/proc/${pid}/autogroup`, String(niceMin))
  } catch {
    // This kernel has no autogroups, so the nice value is enough.
  }
}

/**
 * Keeps both cores from halting by running idle-priority busy loops. A halted virtual core must wait for the hypervisor
 * to wake it, which alone adds several milliseconds to the p99. Does nothing without taskset.
 */
export function keepAwake(): () => Promise<unknown> {
  const loop = ['-c', `while kill -0 ${process.pid}; do :; done`]
  const loops = pinned ? [brokerCore, generatorCore].map((core) => startPinned(core, 'sh', loop, { yields: true })) : []
  return () => Promise.all(loops.map((child) => child.stop()))
}

/** Lets a pinned process and its children, present and future, run on the broker's core and on the generator's. */
export function useBothCores(pid: number): void {
  for (const each of [pid, ...childrenOf(pid)]) {
    spawnSync('taskset', ['--all-tasks', '--cpu-list', '--pid', `${brokerCore},${generatorCore}`, String(each)])
  }
}
