import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { userInfo } from 'node:os'
import { delimiter, join } from 'node:path'
import { freePorts } from './free-ports.ts'

/** Debian installs the broker in /usr/sbin, which is not on an ordinary user's PATH. */
const PROGRAM = [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin']
  .map((directory) => join(directory, 'mosquitto'))
  .find(existsSync)

export const canRunMosquitto: boolean = PROGRAM !== undefined

/** Whether the tests that need mosquitto are skipped, with a notice. In CI they run, and fail, instead. */
export function skipsMosquitto(): boolean {
  if (process.env.CI || canRunMosquitto) return false
  console.warn('Some tests are skipped: they need mosquitto')
  return true
}

export interface Mosquitto {
  port: number
  /** Stops the broker with SIGTERM, which makes it write its persistence file. */
  stop(): Promise<void>
}

/** Starts a mosquitto broker on a loopback port, by default a free one, with these lines added to its configuration. */
export async function startMosquitto(directory: string, lines: readonly string[], given?: number): Promise<Mosquitto> {
  const port = given ?? (await freePorts(1))[0]!
  const file = join(directory, 'mosquitto.conf')
  const common = [`listener ${port} 127.0.0.1`, `user ${userInfo().username}`, 'allow_anonymous true']
  writeFileSync(file, `${[...common, 'set_tcp_nodelay true', 'log_dest stderr', ...lines].join('\n')}\n`)
  return { port, ...(await runMosquitto(file)) }
}

/** Starts a mosquitto broker with a configuration file that leaves its log on stderr. */
export async function runMosquitto(file: string): Promise<Pick<Mosquitto, 'stop'>> {
  const child = spawn(PROGRAM!, ['-c', file], { stdio: ['ignore', 'ignore', 'pipe'] })
  const closed = once(child, 'close')
  let log = ''
  await new Promise<void>((resolve, reject) => {
    child.stderr.on('data', (text) => {
      log += text
      if (/version \S+ running/.test(log)) resolve()
    })
    closed.then(() => reject(new Error(`mosquitto exited:\n${log}`)), reject)
  })
  const stop = async () => {
    child.kill('SIGTERM')
    await closed
  }
  return { stop }
}
