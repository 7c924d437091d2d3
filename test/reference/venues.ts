import { simulatedConditions, type Venue } from './search.ts'
import { idealTarget } from './targets/ideal.ts'
import { processTarget } from './targets/processes.ts'
import { simulatedTarget } from './targets/simulated.ts'
import { urlTarget } from './targets/url.ts'

export const SIMULATED: Venue = { open: simulatedTarget, conditions: simulatedConditions }
export const IDEAL: Venue = { open: async (_, seed) => idealTarget(seed), conditions: simulatedConditions }
const REAL = { timing: null, waitMsMax: 500 }
export const PROCESSES: Venue = {
  open: processTarget,
  conditions: ({ nodes }) => ({ ...REAL, nodes, isAnyBroker: false }),
}
export const urlVenue = (url: string): Venue => ({
  open: async () => urlTarget(url),
  conditions: () => ({ ...REAL, nodes: 1, isAnyBroker: true }),
  isPlain: true,
})
