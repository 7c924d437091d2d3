/** A built node that runs only when it is stepped, with clients that write only between the steps. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { NODE_FLAGS } from '../../../deploy/node-flags.ts'
import { CONNACK, encodeAck, PUBACK, type Received, SUBACK, scan } from '../../../src/loadgen/codec.ts'
import { CONTROL_FD, type Request, type Work } from './protocol.ts'

/**
 * Optimized code allocates less, but when it arrives depends on the machine, and what it inlines changes with unrelated
 * edits. So nothing is optimized, everything is compiled at its first call, and a collection frees buffers immediately.
 */
const REPEATABLE_FLAGS = [
  '--no-turbofan',
  '--no-maglev',
  '--always-sparkplug',
  '--no-lazy-feedback-allocation',
  '--no-flush-bytecode',
  '--no-concurrent-array-buffer-sweeping',
  '--random-seed=1',
]
const PRELOAD = new URL('preload.ts', import.meta.url).href
const STEP_MS = 2
const STEPS_MAX = 5_000

/** An MQTT 3.1.1 client that acknowledges each message in the next step. */
export class SteppedClient implements Received {
  /** The numbers of messages, of PUBACKs, and of CONNACKs and SUBACKs that report success. */
  messages = 0
  acknowledged = 0
  accepted = 0
  readonly socket: Socket
  #output: Buffer[] = []
  #input: Buffer = Buffer.alloc(0)

  constructor(path: string) {
    this.socket = connect(path).on('data', (data: Buffer) => {
      this.#input = Buffer.concat([this.#input, data])
      this.#input = this.#input.subarray(scan(this.#input, 0, this.#input.length, false, this))
    })
    // A lost connection shows as a load that does not finish.
    this.socket.on('error', () => {})
  }

  send(packet: Buffer): void {
    this.#output.push(packet)
  }

  flush(): void {
    if (this.#output.length > 0) this.socket.write(Buffer.concat(this.#output.splice(0)))
  }

  onPublish(_head: number, packetId: number): void {
    this.messages++
    if (packetId !== 0) this.send(encodeAck(PUBACK, packetId))
  }

  onAck(): void {
    this.acknowledged++
  }

  onControl(type: number, _body: number, end: number): void {
    const code = this.#input[end - 1]!
    if ((type === CONNACK && code === 0) || (type === SUBACK && code < 0x80)) this.accepted++
  }
}

export class SteppedNode implements AsyncDisposable {
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-work-'))
  /** Unlike TCP, a Unix socket has delivered its bytes when the write returns. */
  readonly #socketPath = join(this.#directory, 'mqtt')
  readonly #clients = new Set<SteppedClient>()
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown>
  readonly #control: Socket
  readonly #responses: AsyncIterator<string>
  #output = ''

  /** @param program the path of a build's main.js */
  constructor(program: string) {
    const settings = [
      'mqtt.listeners.unix.type=unix',
      `mqtt.listeners.unix.path=${this.#socketPath}`,
      ...['mqtt.listeners.tcp', 'mqtt.listeners.ws', 'api', 'cluster', 'rpc'].map((key) => `${key}.port=0`),
    ]
    const command = [program, 'start', '--data', join(this.#directory, 'data')]
    const flags = [...NODE_FLAGS, ...REPEATABLE_FLAGS, '--import', PRELOAD]
    this.#child = spawn(process.execPath, [...flags, ...command, ...settings.flatMap((each) => ['--set', each])], {
      env: { NODE_DISABLE_COMPILE_CACHE: '1' },
      stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
    })
    this.#exited = once(this.#child, 'close')
    for (const stream of [this.#child.stdout!, this.#child.stderr!]) stream.on('data', (data) => (this.#output += data))
    this.#control = (this.#child.stdio[CONTROL_FD] as Socket).on('error', () => {})
    this.#responses = createInterface(this.#control)[Symbol.asyncIterator]()
  }

  async ready(): Promise<void> {
    while (!/^ready /m.test(this.#output)) {
      await Promise.race([once(this.#child.stdout!, 'data'), this.#exited.then(() => this.#fail('it has exited'))])
    }
  }

  async connect(): Promise<SteppedClient> {
    const client = new SteppedClient(this.#socketPath)
    await once(client.socket, 'connect')
    this.#clients.add(client)
    return client
  }

  /** Closes the clients after what they have yet to send. */
  async close(clients: readonly SteppedClient[]): Promise<void> {
    await this.step()
    for (const client of clients) {
      this.#clients.delete(client)
      client.socket.destroy()
    }
    await this.step()
  }

  async step(ms = STEP_MS): Promise<void> {
    for (const client of this.#clients) client.flush()
    await this.#request({ type: 'step', ms })
    // The node's output may be read later than its response, but within a whole turn.
    await nextTurn()
    await nextTurn()
  }

  async stepUntil(what: string, isDone: () => boolean): Promise<void> {
    for (let steps = 0; !isDone(); steps++) {
      if (steps === STEPS_MAX) this.#fail(`timed out waiting until ${what}`)
      await this.step()
    }
  }

  async count(load: () => Promise<void>, samples: boolean): Promise<Work> {
    await this.#request({ type: 'begin', samples })
    await load()
    return (await this.#request({ type: 'end' })) as Work
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { socket } of this.#clients) socket.destroy()
    this.#child.kill('SIGKILL')
    await this.#exited
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #request(request: Request): Promise<unknown> {
    this.#control.write(`${JSON.stringify(request)}\n`)
    const { done, value } = await this.#responses.next()
    return done ? this.#fail('it has exited') : JSON.parse(value)
  }

  #fail(reason: string): never {
    throw new Error(`Cannot count the node's work: ${reason}\n${this.#output}`)
  }
}
