/** deploy/package/launcher.sh runs this program before a node. Its last argument is the value of NODE_OPTIONS. */
import { cores } from '../process/cgroup.ts'
import { memoryPlan } from '../process/memory-limits.ts'
import { launchScript } from './launch-settings.ts'

process.stdout.write(launchScript(memoryPlan(), process.argv.at(-1)!, cores()))
