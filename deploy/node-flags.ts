import { AMPLE_PLAN } from '../src/config/memory-plan.ts'
import { heapFlags } from '../src/node/launch-settings.ts'

/** The Node.js flags of `flockmq start` with 960 MiB of memory or more. The benchmarks use them. */
export const NODE_FLAGS: readonly string[] = heapFlags(AMPLE_PLAN)
