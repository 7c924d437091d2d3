import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import type { Plan } from './plan.ts'
import type { BrokerWorld } from './world.ts'

/** In a plan with slow nodes, work costs this many times its real CPU time, so that a tenth of a core is too little. */
const SLOWDOWN = 5

/** Returns the world's option that gives its machines a finite CPU, if the plan needs one. */
export function costsOf({ meanMs }: Plan): { costs?: ReturnType<typeof slowedBy> } {
  return meanMs['slow node'] === undefined ? {} : { costs: slowedBy(SLOWDOWN) }
}

/** Makes a machine slow, and returns the function that ends this. The machine must have a finite CPU. */
type Slowness = (it: BrokerWorld, machine: Machine) => () => void

function slowLinks(delayMs: number, lossPercent: number): Slowness {
  return (it, machine) => {
    it.slowLinks(machine, { delayMs, lossPercent })
    return () => it.slowLinks(machine, null)
  }
}

function fewCores(cores: number, isQuota: boolean): Slowness {
  return (_it, machine) => {
    machine.process.loop!.cores = cores
    if (isQuota) machine.quotaCores = cores
    return () => {
      machine.process.loop!.cores = 1
      machine.quotaCores = Number.POSITIVE_INFINITY
    }
  }
}

const slowSyncs: Slowness = (_it, { budget }) => {
  const { syncMs } = budget!.costs
  budget!.costs.syncMs = 300
  return () => {
    budget!.costs.syncMs = syncMs
  }
}

/** The ways in which one node can be slow. */
export const SLOWNESS = {
  'a quota of a tenth of a core': fewCores(0.1, true),
  '2 % of a shared core': fewCores(0.02, false),
  '150 ms of delay': slowLinks(150, 0),
  '15 % packet loss': slowLinks(0, 15),
  'syncs of 300 ms': slowSyncs,
} as const satisfies Record<string, Slowness>
