import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir, userInfo } from 'node:os'
import { join } from 'node:path'
import { connect, type MqttClient } from 'mqtt'
import { until } from '../../../support/wait.ts'
import type { Arrival, Target } from './target.ts'

const PREFIX = 'site/'

/**
 * A Mosquitto broker with a persistent subscriber that reads everything. It is stopped with SIGTERM, because Mosquitto writes
 * its queues to disk only at intervals and at shutdown, and would itself lose acknowledged messages to SIGKILL.
 */
export class MosquittoTarget implements Target {
  readonly type = 'mqtt'
  readonly #url: string
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-mosquitto-'))
  readonly #arrivals: Arrival[] = []
  readonly #killOnExit = (): void => void this.#process?.kill('SIGKILL')
  readonly #reader: MqttClient
  #process: ChildProcess | null = null

  constructor(host: string, port: number) {
    this.#url = `mqtt://${host}:${port}`
    const settings = [
      `listener ${port} ${host}`,
      `user ${userInfo().username}`,
      `persistence_location ${this.#directory}/`,
      ...['persistence true', 'allow_anonymous true', 'set_tcp_nodelay true', 'max_queued_messages 0', 'log_type none'],
    ]
    writeFileSync(join(this.#directory, 'mosquitto.conf'), `${settings.join('\n')}\n`)
    process.once('exit', this.#killOnExit)
    this.#reader = connect(this.#url, { clientId: 'reader', clean: false, keepalive: 0, reconnectPeriod: 100 })
    // Connection errors are expected while Mosquitto is stopped, and the client reconnects.
    this.#reader.on('error', () => {})
    this.#reader.on('message', (topic, payload) => {
      this.#arrivals.push({ topic: topic.slice(PREFIX.length), payload: payload.toString() })
    })
  }

  definition(filter: string): Record<string, unknown> {
    return { type: 'mqtt', url: this.#url, out: [{ filter, qos: 1, remotePrefix: PREFIX }] }
  }

  async take(): Promise<Arrival[]> {
    return this.#arrivals.splice(0)
  }

  async start(): Promise<void> {
    const isFirst = this.#process === null
    this.#process = spawn('mosquitto', ['-c', join(this.#directory, 'mosquitto.conf')], { stdio: 'ignore' })
    await once(this.#process, 'spawn')
    await until('Mosquitto accepts connections', async () => this.#reader.connected)
    if (isFirst) await this.#reader.subscribeAsync(`${PREFIX}#`, { qos: 1 })
  }

  async stop(): Promise<void> {
    await this.#end('SIGTERM')
    await until("Mosquitto's subscriber is disconnected", async () => !this.#reader.connected)
  }

  hang(): void {
    this.#process?.kill('SIGSTOP')
  }

  resume(): void {
    this.#process?.kill('SIGCONT')
  }

  async close(): Promise<void> {
    this.#reader.end(true)
    await this.#end('SIGKILL')
    process.off('exit', this.#killOnExit)
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #end(signal: NodeJS.Signals): Promise<void> {
    if (this.#process?.kill(signal)) await once(this.#process, 'exit')
  }
}
