import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { RetriedTasks, type WantedTask } from '../../base/scheduling/retried-tasks.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { CatalogChanges } from './changes.ts'
import type { CatalogCopy } from './copy.ts'
import { type CatalogEntry, keyOf } from './kind.ts'

interface FinisherParts<Entry extends CatalogEntry> {
  copy: CatalogCopy<Entry>
  changes: CatalogChanges<Entry>
  /** Whether this node is the one to finish a record's change. */
  isResponsible(record: Entry): boolean
  clock: Clock
  log: Logger
}

const CHECK_MS = 500
/** The time that the node which began a change gets to finish it. */
const GRACE_MS = 2_000
/** Maximum records whose former defaults are replaced at a time. */
const LIFTED_MAX = 32

/**
 * Finishes the changes that other nodes left incomplete, and replaces former defaults. No timer runs while nothing is
 * incomplete.
 */
export class ChangeFinisher<Entry extends CatalogEntry> {
  readonly #parts: FinisherParts<Entry>
  readonly #checks: BackgroundTask
  readonly #tasks: RetriedTasks
  #isStarted = false

  constructor(parts: FinisherParts<Entry>) {
    const { copy, clock, log } = parts
    this.#parts = parts
    this.#checks = new BackgroundTask(clock, () => this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock,
      blocked: () => copy.blocked,
      warn: (task, reason) => log.warn({ task, reason }, `Cannot apply a change to a ${copy.kind.noun} yet: retrying`),
      owner: this.#checks,
    })
    copy.watch(() => {
      if (this.#isStarted) this.#checks.hurry()
    })
  }

  start(): void {
    this.#isStarted = true
    this.#checks.run()
  }

  stop(): void {
    this.#checks.stop()
  }

  #reconcile(): number | null {
    const { copy, changes, isResponsible } = this.#parts
    const starting = [...copy.starting]
    const wanted = new Map<string, WantedTask>()
    for (const record of starting.filter(isResponsible))
      wanted.set(`apply ${keyOf(record)}`, { delayMs: GRACE_MS, run: async () => void (await changes.apply(record)) })
    for (const record of [...copy.tombstones.values()].filter(isResponsible))
      wanted.set(`delete ${keyOf(record)} (${record.id})`, { delayMs: GRACE_MS, run: () => changes.purge(record) })
    const outdated = copy.liftsLimits ? [...copy.outdated].slice(0, LIFTED_MAX) : []
    for (const key of outdated.filter((key) => isResponsible(copy.records.get(key)!)))
      wanted.set(`lift the limits of ${key}`, { delayMs: 0, run: () => this.#liftLimits(key) })
    this.#tasks.reconcile(wanted)
    return starting.length + copy.tombstones.size + outdated.length > 0 ? CHECK_MS : null
  }

  async #liftLimits(key: string): Promise<void> {
    const { copy, changes, log } = this.#parts
    const { changed: options, warning } = await changes.liftLimits(key)
    const [tenant, name] = key.split('/')
    const fields = { [copy.kind.noun]: name, tenant, options }
    if (warning !== null) log.warn(fields, warning)
    else if (options.length > 0) log.info(fields, 'Former default limits replaced with the current defaults')
  }
}
