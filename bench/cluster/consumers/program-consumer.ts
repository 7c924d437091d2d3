import { once } from 'node:events'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { removeDirectory, temporaryDirectory } from '../../harness/brokers/index.ts'
import { type Child, startPinned } from '../../harness/child.ts'
import { until } from '../../harness/until.ts'
import type { Ledger } from './ledger.ts'
import type { Address, Subscription } from './sites.ts'

export interface Program {
  name: 'mosquitto_sub' | 'paho' | 'mqttjs'
  version: '311' | '5'
  /** The Receive Maximum of paho, or of mosquitto_sub, which by default announces 20. */
  window?: number
  /** For paho: it runs all jobs in parallel, and acknowledges each after a random time between these bounds. */
  jobSeconds?: readonly [min: number, max: number]
}

/** The payload of a message that only shows that the consumer is receiving. */
export const PROBE = 'probe'
const POLL_MS = 50

/**
 * A real client in its own process. It prints the Unix time and the payload of each message to a file. A pipe would
 * wake this process for every message, and block the client while this process is busy.
 */
export class ProgramConsumer {
  readonly #name: string
  readonly #child: Child
  readonly #ledger: Ledger
  readonly #directory = temporaryDirectory('consumer')
  readonly #output: number
  readonly #poll = setInterval(() => this.#read(), POLL_MS)
  #partialLine = ''
  #hasProbe = false

  constructor(program: Program, address: Address, subscription: Subscription, ledger: Ledger) {
    const file = join(this.#directory, 'messages')
    this.#name = program.name
    this.#ledger = ledger
    this.#output = openSync(file, 'w+')
    this.#child = startPinned(null, 'sh', [
      '-c',
      'exec "$@" >>"$0"',
      file,
      ...commandOf(program, address, subscription),
    ])
  }

  async untilProbed(): Promise<void> {
    await until(`${this.#name} receives a message`, async () => {
      this.#checkRunning()
      return this.#hasProbe
    })
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.#child.process.kill(signal)
  }

  /** Rejects if the client has exited by itself, because the broker has not lost the messages that it missed. */
  async stop(): Promise<void> {
    clearInterval(this.#poll)
    closeSync(this.#output)
    removeDirectory(this.#directory)
    this.#checkRunning()
    if (this.#child.process.kill('SIGKILL')) await once(this.#child.process, 'exit')
  }

  #checkRunning(): void {
    const end = this.#child.process.exitCode ?? this.#child.process.signalCode
    if (end !== null) throw new Error(`${this.#name} exited (${end}): ${this.#child.output().trim()}`)
  }

  #read(): void {
    const lines = (this.#partialLine + readFileSync(this.#output, 'utf8')).split('\n')
    this.#partialLine = lines.pop()!
    for (const line of lines) {
      const [seconds, payload] = line.split(' ')
      if (payload === PROBE) this.#hasProbe = true
      else this.#ledger.receive(Number(payload), Number(seconds) * 1000)
    }
  }
}

function commandOf(program: Program, { host, port }: Address, subscription: Subscription): string[] {
  const { name, version, window, jobSeconds = [] } = program
  const { clientId, filter, qos } = subscription
  const args = [host, `${port}`, clientId, filter, `${qos}`, version]
  switch (name) {
    case 'paho':
      return [
        'env',
        `PYTHONPATH=${process.env.PAHO_DIR ?? ''}`,
        'python3',
        resolve('bench/cluster/consumers/paho-consumer.py'),
        ...args,
        `${window ?? 0}`,
        ...jobSeconds.map(String),
      ]
    case 'mqttjs':
      return [process.execPath, fileURLToPath(new URL('mqttjs-consumer.ts', import.meta.url)), ...args]
    case 'mosquitto_sub':
      return [
        ...[name, '-h', host, '-p', `${port}`, '-V', version, '-c', '-i', clientId, '-t', filter, '-q', `${qos}`],
        ...['-F', '%U %p'],
        ...(window === undefined ? [] : ['-D', 'connect', 'receive-maximum', `${window}`]),
      ]
  }
}
