/** The launcher in .build.js runs this program before a node. Its last argument is the value of NODE_OPTIONS. */
import { cores } from './cgroup.ts'
import { launchScript } from './launch-settings.ts'
import { memoryPlan } from './memory-limits.ts'

process.stdout.write(launchScript(memoryPlan(), process.argv.at(-1)!, cores()))
