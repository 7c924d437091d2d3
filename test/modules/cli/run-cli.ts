import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { builtMain } from '../../support/build.ts'

export interface Finished {
  code: number | null
  stdout: string
  stderr: string
}

export interface RunOptions {
  env?: Record<string, string>
  cwd?: string
  input?: string
  /** JavaScript that is preloaded into the process. */
  preload?: string
  /** Options of Node.js itself. */
  nodeFlags?: readonly string[]
  /** Path of another build's main.js. */
  program?: string
  /** A wrapper command, such as `ip netns exec x`. */
  prefix?: readonly string[]
}

/** Flags that make a node pick free ports. */
export const ANY_PORTS = [
  'api.port=0',
  'cluster.port=0',
  'rpc.port=0',
  'mqtt.listeners.tcp.port=0',
  'mqtt.listeners.ws.port=0',
].flatMap((set) => ['--set', set])

const live = new Set<CliProcess>()
process.once('exit', () => {
  for (const each of live) each.kill('SIGKILL')
})

/** Kills the processes that a test left running. Call it after each test. */
export async function endAll(): Promise<void> {
  for (const process of live) {
    process.kill('SIGKILL')
    await process.finished
  }
}

/** Spawns the built command line, without the caller's FLOCKMQ_ variables. */
export async function spawnCli(args: readonly string[], options: RunOptions = {}): Promise<CliProcess> {
  return spawnProgram([options.program ?? (await builtMain()), ...args], options)
}

/** Spawns Node.js with the given arguments. */
export function spawnProgram(args: readonly string[], options: RunOptions = {}): CliProcess {
  const { preload, nodeFlags = [] } = options
  const imports = preload === undefined ? [] : ['--import', `data:text/javascript,${encodeURIComponent(preload)}`]
  return spawnCommand([process.execPath, ...nodeFlags, ...imports, ...args], options)
}

/** Spawns any command, without the caller's FLOCKMQ_ variables and extra CAs. */
export function spawnCommand(
  words: readonly string[],
  options: Omit<RunOptions, 'preload' | 'nodeFlags'> = {},
): CliProcess {
  const clean = Object.entries(process.env).filter(([name]) => !/^(FLOCKMQ_|NODE_EXTRA_CA_CERTS$)/.test(name))
  const command = [...(options.prefix ?? []), ...words]
  const child = spawn(command[0]!, command.slice(1), {
    env: { ...Object.fromEntries(clean), ...options.env },
    stdio: ['pipe', 'pipe', 'pipe'],
    ...(options.cwd === undefined ? {} : { cwd: options.cwd }),
  })
  child.stdin!.on('error', () => {})
  child.stdin!.end(options.input ?? '')
  const started = new CliProcess(child)
  live.add(started)
  void started.finished.then(() => live.delete(started))
  return started
}

/** Runs a command and waits for it to exit. */
export async function runCli(args: readonly string[], options?: RunOptions): Promise<Finished> {
  return await (await spawnCli(args, options)).finished
}

export class CliProcess {
  readonly child: ChildProcess
  readonly finished: Promise<Finished>
  stdout = ''
  stderr = ''

  constructor(child: ChildProcess) {
    this.child = child
    child.stdout!.setEncoding('utf8').on('data', (text) => {
      this.stdout += text
    })
    child.stderr!.setEncoding('utf8').on('data', (text) => {
      this.stderr += text
    })
    this.finished = once(child, 'close').then(([code]) => ({ code, stdout: this.stdout, stderr: this.stderr }))
  }

  /** Waits until standard output matches `pattern`. Fails if the process exits first. */
  async waitFor(pattern: RegExp): Promise<RegExpExecArray> {
    for (;;) {
      const match = pattern.exec(this.stdout)
      if (match) return match
      if (this.child.exitCode !== null || this.child.signalCode !== null) {
        throw new Error(`The process ended before ${pattern}: ${this.stdout}${this.stderr}`)
      }
      await Promise.race([once(this.child.stdout!, 'data'), this.finished])
    }
  }

  /** Says how the process exited and what it printed. Null while it runs. */
  get exitReport(): string | null {
    const { exitCode, signalCode } = this.child
    if (exitCode === null && signalCode === null) return null
    return `exited with ${signalCode ?? `code ${exitCode}`}. Its output:\n${this.stdout}${this.stderr}`
  }

  kill(signal: NodeJS.Signals): void {
    this.child.kill(signal)
  }
}
