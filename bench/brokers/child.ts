/** Child processes on a core of their own, and free ports for them. */
import { type ChildProcess, type StdioOptions, spawn, spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { availableParallelism } from 'node:os'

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
  /** The last 8 KiB that it printed, for error messages. */
  output(): string
  /** Asks it to stop, insists after 5 s; resolves when it is gone. */
  stop(): Promise<void>
}

export interface ChildOptions {
  ipc?: boolean
  /** Gets what others leave of its core. */
  yields?: boolean
  /** Goes before the other programs of the machine, where this one may say so: as root. */
  first?: boolean
}

/**
 * sh and taskset replace themselves by the command, so that the pid is the command's. `core` null: on all of them; without
 * taskset nothing is pinned.
 */
export function startPinned(
  core: number | null,
  command: string,
  args: readonly string[],
  { ipc = false, yields = false, first = false }: ChildOptions = {},
): Child {
  const pin = pinned && core !== null ? ['taskset', '-c', String(core)] : []
  // One that is only nice finishes its slice of time before one that wakes up may run.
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
  const stop = async () => {
    if (child.exitCode !== null || child.signalCode !== null) return
    child.kill('SIGTERM')
    const timer = setTimeout(() => child.kill('SIGKILL'), stopTimeoutMs)
    await gone
    clearTimeout(timer)
  }
  return { process: child, pid: child.pid ?? 0, output: () => output, stop }
}

/** Linux may share a core between sessions first, and only then between their processes: see sched(7), "autogroup". */
function raiseSession(pid: number | undefined): void {
  try {
    writeFileSync(`/proc/${pid}/autogroup`, String(niceMin))
  } catch {
    // This kernel does not: being nice says it all.
  }
}

/**
 * Keeps the two cores from halting, with loops that give way to everything else. A virtual core that has halted waits for its host
 * when it is woken, which alone makes a p99 of several milliseconds. Without taskset nothing is done.
 */
export function keepAwake(): () => Promise<unknown> {
  const loop = ['-c', `while kill -0 ${process.pid}; do :; done`]
  const loops = pinned ? [brokerCore, generatorCore].map((core) => startPinned(core, 'sh', loop, { yields: true })) : []
  return () => Promise.all(loops.map((child) => child.stop()))
}

/** A port that was free a moment ago. */
export function freePort(): Promise<number> {
  return new Promise((resolve, reject) => {
    const server = createServer()
    server.once('error', reject)
    server.listen(0, '127.0.0.1', () => {
      const address = server.address()
      server.close(() => resolve(typeof address === 'object' && address ? address.port : 0))
    })
  })
}
