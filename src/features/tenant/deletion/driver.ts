import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import { RetriedTasks, type WantedTask } from '../../../base/scheduling/retried-tasks.ts'
import type { MetaObserver, Setting } from '../../../kv/meta/index.ts'
import { DELETIONS_SECTION, hasNotices, noticesTo } from '../../../kv/meta/tenant-deletions.ts'
import { Deletion, type DeletionParts } from './deletion.ts'
import { removeSettings } from './metadata.ts'

/** Maximum tenants that the cluster deletes at a time. The others wait in a queue. */
export const DELETIONS_MAX = 16
const CHECK_MS = 500

/** Runs the stored deletions while this process leads the meta range. No timer runs while there are none. */
export class DeletionDriver {
  readonly #parts: DeletionParts
  readonly #checks: BackgroundTask
  readonly #tasks: RetriedTasks
  readonly #unfollow: () => void

  constructor(parts: DeletionParts, local: Pick<MetaObserver, 'follow'>) {
    const { clock, log } = parts
    this.#parts = { ...parts, isLeader: () => !this.#checks.isStopped && parts.isLeader() }
    this.#checks = new BackgroundTask(clock, () => this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock,
      blocked: () => null,
      warn: (task, reason) => {
        if (this.#parts.isLeader()) log.warn({ task, reason }, 'Cannot delete a tenant yet: retrying')
      },
      owner: this.#checks,
    })
    this.#unfollow = local.follow((change) => {
      if (change.type === 'gone' || (change.type === 'setting' && change.setting.section === DELETIONS_SECTION))
        this.#checks.hurry()
    })
    this.#checks.run()
  }

  stop(): void {
    this.#checks.stop()
    this.#unfollow()
  }

  #reconcile(): number | null {
    const { meta, isLeader } = this.#parts
    const wanted = new Map<string, WantedTask>()
    for (const setting of meta.state.settings.get(DELETIONS_SECTION)?.values() ?? []) {
      if (wanted.size === DELETIONS_MAX) break
      wanted.set(`delete ${setting.name}`, { delayMs: 0, run: () => this.#delete(setting) })
    }
    for (const member of meta.state.gone.keys()) {
      const run = async (): Promise<void> => void (await removeSettings(meta, [...noticesTo(meta.state, member)]))
      if (hasNotices(meta.state, member)) wanted.set(`drop the notices of removed node ${member}`, { delayMs: 0, run })
    }
    this.#tasks.reconcile(isLeader() ? wanted : new Map())
    return wanted.size > 0 ? CHECK_MS : null
  }

  async #delete(setting: Setting): Promise<void> {
    await new Deletion(this.#parts, setting).run()
    this.#parts.log.info({ tenant: setting.name }, 'Deleted tenant')
  }
}
