import { randomUUID } from 'node:crypto'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { StorageParts } from '../../../../src/features/node-parts.ts'
import { DamageError, describeDamage } from '../../../../src/kv/engine/damage.ts'
import type { Engine } from '../../../../src/kv/engine/engine.ts'
import { RepairDriver } from '../../../../src/node/repair/driver.ts'
import { Repair } from '../../../../src/node/repair/repair.ts'
import type { NodeContext } from '../../../../src/process/context.ts'
import type { Machine, Storage } from '../node.ts'
import { configOf, watchLog } from '../setup.ts'
import type { BrokerWorld } from '../world.ts'
import { DamagedEngine } from './damaged-engine.ts'

/** The repair finds no files, and writes none. */
const NO_DIRECTORY = join(tmpdir(), `flockmq-absent-${randomUUID()}`)
export const SCRUB_INTERVAL_MS = 5_000

function unexpected(): never {
  throw new Error('A simulated node has no files to roll back or exchange')
}

/** Keeps its record in memory. Every damaged range has other voters here. */
class UnsavedRepair extends Repair {
  override get hasLastCopy(): boolean {
    return false
  }

  override async save(): Promise<void> {}
}

/** Runs the production repair on a simulated machine. It stands in for `NodeSupervisor`, which works on real files. */
export class Supervisor {
  readonly repair: Repair
  readonly #it: BrokerWorld
  readonly #machine: Machine
  readonly #context: NodeContext
  #engine: DamagedEngine | null = null
  #driver: RepairDriver | null = null
  #isLossy = false

  constructor(it: BrokerWorld, machine: Machine) {
    this.#it = it
    this.#machine = machine
    this.#context = {
      log: watchLog(it, machine.name),
      hostId: machine.hostId,
      dataPath: NO_DIRECTORY,
      version: machine.version,
    }
    this.repair = new UnsavedRepair(this.#context, it.world.clock)
    machine.config = configOf([`store.scrubIntervalMs=${SCRUB_INTERVAL_MS}`])
    machine.storage = (disk) => this.#open(disk)
  }

  #watch({ cluster, ranges, clock }: StorageParts): void {
    const { repair } = this
    const replaceStore = () => this.#it.world.defer(() => this.#restartEmpty())
    const driver = new RepairDriver({
      repair,
      restarts: { replaceStore, rolledBack: replaceStore, resumeStore: unexpected, exchanged: unexpected },
      context: this.#context,
      cluster,
      ranges,
      engine: this.#engine!,
      clock: clock.system,
    })
    this.#driver = driver
    repair.onChange = () => driver.wake()
    driver.wake()
    if (this.#isLossy) void ranges.store.flushed().then(() => (this.#isLossy = false))
  }

  /** Ends the process and empties its store. The node keeps its id. */
  loseStore(): void {
    this.#it.crash(this.#machine)
    this.repair.report({ kind: 'store', detail: 'The database is missing' })
    this.#emptyStore()
  }

  /** Replaces the store if damage kept the node from starting. Returns false for any other error. */
  catches(error: unknown): boolean {
    if (!(error instanceof DamageError)) return error instanceof Error && this.catches(error.cause)
    this.#it.count('failed starts')
    this.#restartEmpty()
    return true
  }

  #open(disk: Engine): Storage {
    const { repair } = this
    this.#driver?.stop()
    this.#engine = new DamagedEngine(disk)
    this.#engine.damage.subscribe((damage) => repair.report({ kind: 'record', detail: describeDamage(damage) }))
    return {
      engine: this.#engine,
      lossy: this.#isLossy,
      repair,
      watch: (parts) => this.#watch(parts),
    }
  }

  #restartEmpty(): void {
    this.#it.kill(this.#machine)
    this.#emptyStore()
    this.#it.start(this.#machine)
  }

  #emptyStore(): void {
    this.#machine.process.erase(this.#machine.disk)
    this.#isLossy = true
    this.#it.count('stores replaced')
    void this.repair.replaced()
  }
}
