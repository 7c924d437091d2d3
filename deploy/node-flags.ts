import { AMPLE_PLAN } from '../src/base/memory-plan.ts'
import { heapFlags } from '../src/node/launch-settings.ts'

/** The Node.js flags that the `flockmq` command sets when memory is ample. The benchmarks use them. */
export const NODE_FLAGS: readonly string[] = heapFlags(AMPLE_PLAN)
