import { readFileSync } from 'node:fs'
import { rename, writeFile } from 'node:fs/promises'
import { uptime } from 'node:os'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import type { Logger } from '../base/logging.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import type { Clock } from '../base/time/clock.ts'
import { timelineFromJson, timelineToJson } from '../base/time/timeline.ts'
import { CHECKPOINT_MS, type ClockCheckpoint, type MachineTime, resumeClock } from '../cluster/time/clock-checkpoint.ts'
import { ClusterClock } from '../cluster/time/cluster-clock.ts'

const FILE = 'clock.json'

/**
 * Saves this node's cluster time (the clock that nodes share for expiry deadlines) in a checkpoint file in the data
 * directory, so that it survives restarts.
 */
export class ClockFile {
  readonly clock: ClusterClock
  readonly #file: string
  readonly #log: Logger
  readonly #bootId = readBootId()
  readonly #unwatch: (() => void)[]
  readonly #checkpoints: BackgroundTask
  #written: Promise<void> = Promise.resolve()
  #isQueued = false
  #isFailing = false

  constructor(dataPath: string, system: Clock, log: Logger, damaged?: (file: string) => void) {
    this.#file = join(dataPath, FILE)
    this.#log = log
    const saved = this.#read(damaged)
    this.clock = new ClusterClock(system, saved === null ? null : resumeClock(saved, this.#machineTime(system)))
    this.#unwatch = [this.clock.watch(() => this.#save()), this.clock.watchTimeline(() => this.#save())]
    this.#checkpoints = new BackgroundTask(this.clock, () => {
      if (this.clock.rank > 0) this.#save()
      return CHECKPOINT_MS
    })
    this.#checkpoints.run()
  }

  /** Writes a final checkpoint of the cluster-wide clock at shutdown. */
  async close(): Promise<void> {
    for (const unwatch of this.#unwatch) unwatch()
    this.#checkpoints.stop()
    this.#save()
    await this.#written
  }

  /**
   * Saves the current reading of the cluster-wide clock to the checkpoint file. At most one write is in flight, and at
   * most one more is queued.
   */
  #save(): void {
    if (this.#isQueued) return
    this.#isQueued = true
    this.#written = this.#written.then(() => this.#write())
  }

  async #write(): Promise<void> {
    this.#isQueued = false
    // The checkpoint pairs the cluster's time with the machine's time, so that the former can be restored after a
    // restart. Read the cluster's time first. If the process pauses between the two readings, the restored clock is
    // then slightly behind, never ahead.
    const checkpoint: ClockCheckpoint = { ...this.clock.state(), ...this.#machineTime(this.clock.system) }
    const fields = { ...checkpoint, timeline: checkpoint.timeline && timelineToJson(checkpoint.timeline) }
    const text = JSON.stringify({ ...fields, checksum: checksumOf(fields) })
    try {
      await writeFile(`${this.#file}.new`, `${text}\n`, { mode: 0o600, flush: true })
      await rename(`${this.#file}.new`, this.#file)
      this.#isFailing = false
    } catch (error) {
      const message = 'Cannot write the clock checkpoint: after a reboot, sessions and messages may expire late'
      if (!this.#isFailing) this.#log.warn({ file: this.#file, err: error }, message)
      this.#isFailing = true
    }
  }

  #read(damaged?: (file: string) => void): ClockCheckpoint | null {
    try {
      return parseCheckpoint(readFileSync(this.#file, 'utf8'))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
      const message = 'Cannot read the clock checkpoint: taking the time from other nodes, or else from the wall clock'
      this.#log.warn({ file: this.#file, err: error }, message)
      damaged?.(FILE)
      return null
    }
  }

  #machineTime(system: Clock): MachineTime {
    return { bootId: this.#bootId, uptimeMs: Math.round(uptime() * 1_000), wallMs: system.now() }
  }
}

function parseCheckpoint(text: string): ClockCheckpoint {
  // Earlier releases ignore the checksum, and write none.
  const { checksum, ...checkpoint } = JSON.parse(text) as ClockCheckpoint & { checksum?: number }
  if (checksum !== undefined && checksum !== checksumOf(checkpoint)) throw new Error('Checksum mismatch')
  const { rank, timeMs, uptimeMs, wallMs, bootId, offsets, outageMs = 0 } = checkpoint
  const isValid =
    [rank, timeMs, uptimeMs, outageMs].every((value) => Number.isSafeInteger(value) && value >= 0) &&
    Number.isSafeInteger(wallMs) &&
    typeof bootId === 'string' &&
    Array.isArray(offsets) &&
    offsets.every((offset) => Number.isSafeInteger(offset?.untilMs) && Number.isSafeInteger(offset?.offsetMs))
  if (!isValid) throw new Error('A field of the clock checkpoint file is missing or has the wrong type')
  return { ...checkpoint, timeline: timelineFromJson(checkpoint.timeline) ?? undefined }
}

/** A wrong time could expire sessions and messages in the whole cluster. A wrong boot id only looks like a reboot. */
function checksumOf(fields: object): number {
  return crc32(JSON.stringify({ ...fields, bootId: undefined }))
}

function readBootId(): string {
  try {
    return readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()
  } catch {
    return ''
  }
}
