import { type ChildProcess, fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { openFilesMax } from '../../process/fd-limit.ts'
import { FleetRecorder, type FleetSample } from './recorder.ts'
import { shardsFor, shardsForHandshakes } from './resources.ts'
import type { FromShard, ToShard } from './shard-protocol.ts'
import type { FleetSpec } from './spec.ts'

/** The build puts this module into a file of cli/commands, so the path must also resolve from there. */
const SHARD_PROGRAM = fileURLToPath(new URL('../../loadgen/fleet/main.ts', import.meta.url))

export interface FleetOptions {
  /** The minimum number of processes. More are used if the open file limit or TLS requires them. */
  processes?: number | undefined
  /** Called every second. */
  onSample?(sample: FleetSample): void
}

/** Runs imitated devices in child processes, because one process can open only a limited number of files. */
export class Fleet {
  readonly recorder: FleetRecorder
  /** The number of acknowledged data messages of each device. It is filled by `stop`. */
  readonly acknowledged: Uint32Array
  /** Rejects if a shard fails. It never resolves. */
  readonly failure: Promise<never>
  /** The number of devices that have made an attempt is at most this. It is set by `stop`. */
  started = 0
  /** The CPU time of each shard. */
  readonly cpuMicros: number[]
  readonly #spec: FleetSpec
  readonly #options: FleetOptions
  readonly #shards: ChildProcess[]
  #beganMs = 0
  #sampler: NodeJS.Timeout | undefined

  constructor(spec: FleetSpec, options: FleetOptions = {}) {
    const wanted = Math.min(options.processes ?? 1, spec.devices)
    const shards = Math.max(shardsFor(spec.devices, openFilesMax()), shardsForHandshakes(spec), wanted)
    this.#spec = spec
    this.#options = options
    this.recorder = new FleetRecorder(spec.devices)
    this.acknowledged = new Uint32Array(spec.devices)
    this.cpuMicros = Array.from({ length: shards }, () => 0)
    this.#shards = this.cpuMicros.map(() =>
      fork(SHARD_PROGRAM, { execArgv: [], serialization: 'advanced', stdio: ['ignore', 'ignore', 'inherit', 'ipc'] }),
    )
    this.failure = new Promise((_, reject) => {
      for (const shard of this.#shards) {
        shard.on('error', reject)
        shard.on('exit', (code, signal) =>
          reject(new Error(`A process of the load generator exited (${signal ?? code})`)),
        )
      }
    })
    // The shards also exit after `stop`, when no caller waits for a failure any more.
    this.failure.catch(() => {})
  }

  /** Seconds since the first device started. */
  get seconds(): number {
    return Math.round(performance.now() - this.#beganMs) / 1000
  }

  /** Resolves when the first devices start. Call it in the same turn as the constructor. */
  async start(): Promise<void> {
    await Promise.race([Promise.all(this.#shards.map((shard) => nextMessage(shard, 'ready'))), this.failure])
    this.#beganMs = performance.now()
    this.#shards.forEach((child, shard) => {
      child.on('message', (message: FromShard) => {
        if (message.type !== 'report') return
        this.recorder.add(message.tally, this.seconds)
        this.cpuMicros[shard]! += message.cpuMicros
      })
      const shards = this.#shards.length
      const logins = this.#spec.logins?.map((login, device) => (device % shards === shard ? login : undefined))
      child.send({ type: 'start', spec: { ...this.#spec, logins }, shard, shards } satisfies ToShard)
    })
    this.#sampler = setInterval(() => {
      const sample = this.recorder.sample(this.seconds)
      this.#options.onSample?.(sample)
    }, 1000)
  }

  /**
   * Closes all connections and ends the shards. The counts keep their last values.
   * @param isGraceful whether devices wait for their PUBACKs and send DISCONNECT. Otherwise the broker publishes their wills.
   */
  async stop(isGraceful: boolean): Promise<void> {
    clearInterval(this.#sampler)
    await Promise.all(this.#shards.map((_, shard) => this.#stopShard(shard, isGraceful)))
    if (this.seconds > (this.recorder.timeline.at(-1)?.at ?? 0)) this.recorder.sample(this.seconds)
  }

  async #stopShard(shard: number, isGraceful: boolean): Promise<void> {
    const child = this.#shards[shard]!
    const shards = this.#shards.length
    if (child.connected) child.send({ type: 'stop', isGraceful } satisfies ToShard)
    const last = child.connected ? await nextMessage(child, 'stopped') : null
    if (child.connected) child.disconnect()
    last?.acknowledged.forEach((count, i) => {
      this.acknowledged[shard + i * shards] = count
    })
    const started = last === null ? this.#spec.devices : last.acknowledged.length * shards
    this.started = Math.max(this.started, Math.min(started, this.#spec.devices))
  }
}

/** Resolves with the shard's next message of a type, or with null if the shard exits first. */
function nextMessage<Type extends FromShard['type']>(
  shard: ChildProcess,
  type: Type,
): Promise<Extract<FromShard, { type: Type }> | null> {
  return new Promise((resolve) => {
    shard.on('message', (message: Extract<FromShard, { type: Type }>) => message.type === type && resolve(message))
    shard.once('disconnect', () => resolve(null))
  })
}
