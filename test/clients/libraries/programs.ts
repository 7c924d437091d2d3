import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'

/** Longest time that a program may take for one step. */
const STEP_MS_MAX = 60_000

/** True where Debian's mosquitto-clients are installed. */
export const hasMosquitto: boolean = ['mosquitto_pub', 'mosquitto_sub', 'mosquitto_rr', 'stdbuf'].every(
  (name) => spawnSync('which', [name]).status === 0,
)

/** True if the Mosquitto broker is installed. Debian packages it separately from the clients. */
export const hasMosquittoBroker: boolean = spawnSync('which', ['mosquitto']).status === 0

export const PAHO = process.env.PAHO_DIR ?? '/missing'

/** Whether a test is skipped because its program is not at `path`. It never is in CI. */
export function skips(name: string, path: string, variable: string): boolean {
  if (process.env.CI || existsSync(path)) return false
  console.warn(`The ${name} test is skipped. It needs ${name} in $${variable} (see docs/contributing/README.md)`)
  return true
}

/** A program under test, and the lines that it wrote. */
export class Program {
  readonly child: ChildProcess
  readonly lines: string[] = []
  #rest = ''
  readonly #closed: Promise<unknown>

  constructor(name: string, args: readonly string[], input = '') {
    // Force line buffering, which a program turns off when it writes to a pipe.
    this.child = spawn('stdbuf', ['-oL', name, ...args], { stdio: ['pipe', 'pipe', 'pipe'] })
    this.#closed = once(this.child, 'close')
    for (const stream of [this.child.stdout!, this.child.stderr!]) {
      stream.setEncoding('utf8').on('data', (text: string) => this.#take(text))
    }
    // A program that exits without reading its input closes the pipe.
    this.child.stdin!.on('error', () => {}).end(input)
  }

  /** Waits until a line matches. */
  async line(pattern: RegExp): Promise<string> {
    return await this.#until(() => this.lines.find((line) => pattern.test(line)), `a line like ${pattern}`)
  }

  /** Waits until this many lines match. */
  async matching(pattern: RegExp, count: number): Promise<string[]> {
    return await this.#until(() => {
      const found = this.lines.filter((line) => pattern.test(line))
      return found.length >= count ? found : undefined
    }, `${count} lines like ${pattern}`)
  }

  /** Waits for the program to exit and returns its exit code. */
  async end(): Promise<number | null> {
    await withTimeout(this.#closed, () => `the end of ${this.child.spawnargs.join(' ')}: ${this.lines.join('\n')}`)
    return this.child.exitCode
  }

  async #until<Value>(check: () => Value | undefined, what: string): Promise<Value> {
    for (;;) {
      const found = check()
      if (found !== undefined) return found
      if (this.child.exitCode !== null) throw new Error(`No ${what} came before the end:\n${this.lines.join('\n')}`)
      const more = Promise.race([once(this.child.stdout!, 'data'), once(this.child.stderr!, 'data'), this.#closed])
      await withTimeout(more, () => `${what}; until now:\n${this.lines.join('\n')}`)
    }
  }

  #take(text: string): void {
    const lines = (this.#rest + text).split('\n')
    this.#rest = lines.pop()!
    this.lines.push(...lines)
  }
}

async function withTimeout(promise: Promise<unknown>, what: () => string): Promise<void> {
  let timeout: NodeJS.Timeout | undefined
  const late = new Promise((_, reject) => {
    timeout = setTimeout(() => reject(new Error(`Waited too long for ${what()}`)), STEP_MS_MAX)
  })
  await Promise.race([promise, late]).finally(() => clearTimeout(timeout))
}
