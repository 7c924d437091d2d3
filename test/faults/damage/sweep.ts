import { forgetKilledNodes } from '../../support/node-process.ts'
import { Cluster } from './cluster.ts'
import type { Plan } from './plan.ts'
import type { Patches } from './program.ts'
import { type Outcome, Trial } from './trial.ts'

/** A cluster is reused, because starting one costs more than a seed. The limit keeps its data small. */
const SEEDS_PER_CLUSTER_MAX = 15

export interface Result {
  plan: Plan
  outcome: Outcome | 'failed'
  damage: string | null
  /** Why the supervisor had to restart the victim, for each time. */
  exits: readonly string[]
  /** The violation, and where its logs and data are kept. */
  failure: string | null
  seconds: number
}

export interface SweepOptions {
  /** The number of clusters that run at the same time. */
  jobs: number
  patches: Patches
  onResult(result: Result): void
}

export async function sweep(plans: readonly Plan[], options: SweepOptions): Promise<void> {
  const pending = [...plans]
  const job = async () => {
    while (pending.length > 0) await useCluster(pending, options)
  }
  await Promise.all(Array.from({ length: options.jobs }, job))
}

/** Takes plans for one engine from `pending`, and runs them on a new cluster until one fails. */
async function useCluster(pending: Plan[], { patches, onResult }: SweepOptions): Promise<void> {
  const { engine } = pending[0]!
  const cluster = new Cluster(engine)
  const abandon = () => {
    void cluster.kill()
    cluster.remove()
  }
  process.once('exit', abandon)
  let failure: string | null = null
  for (let used = 0; used < SEEDS_PER_CLUSTER_MAX && failure === null; used++) {
    const at = pending.findIndex((each) => each.engine === engine)
    if (at < 0) break
    const plan = pending.splice(at, 1)[0]!
    const trial = new Trial(cluster, plan)
    const beganMs = performance.now()
    let outcome: Result['outcome'] = 'failed'
    try {
      if (used === 0) await cluster.start(patches)
      outcome = await trial.run()
    } catch (error) {
      failure = `${error} (logs and data: ${cluster.directory})`
    }
    const seconds = (performance.now() - beganMs) / 1_000
    onResult({ plan, outcome, damage: trial.damage, exits: trial.victim.exits, failure, seconds })
    // Workers would slow down the following seeds.
    if (plan.kind === 'worker') break
  }
  await (failure === null ? cluster.end() : cluster.endAndKeep())
  process.off('exit', abandon)
  forgetKilledNodes()
}
