/**
 * The program of a node in `million`: `flockmq` itself, with devices in the same process and a socket to control them.
 * The assembly gets its real ports, except that the limit on open files does not apply.
 */
import { rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import { getHeapStatistics } from 'node:v8'
import { measureMemory } from 'node:vm'
import { BrokerNode } from '../../../src/node/broker-node.ts'
import { emptyCounts, Fleet } from './devices.ts'
import { watchPeaks } from './peaks.ts'
import { type Control, controlPath, type LastReport, lastReportPath } from './spec.ts'

const directory = process.argv[process.argv.indexOf('--data') + 1]!
let node: BrokerNode
let fleet: Fleet | undefined

const open = BrokerNode.open
BrokerNode.open = async (setup, ports) => {
  node = await open(setup, { ...ports, resources: { ...ports.resources, filesMax: Number.POSITIVE_INFINITY } })
  return node
}

const control: Control = {
  arrive(spec) {
    fleet ??= new Fleet(spec, { mqtt: node.mqtt!, scheduler: node.dataPlane.parts.scheduler, clock: node.clock })
    fleet.arrive()
  },
  vanish: () => fleet?.vanish(),
  skipTime: (ms) => node.clock.observe({ rank: node.clock.rank, timeMs: node.clock.now() + ms }),
  counts: () => fleet?.counts ?? emptyCounts(),
  peaks: watchPeaks(),
  async collect() {
    await measureMemory({ execution: 'eager' })
    return getHeapStatistics().used_heap_size
  },
}

rmSync(controlPath(directory), { force: true })
createServer(async (request, response) => {
  const { method, argument } = (await json(request)) as { method: keyof Control; argument: never }
  response.end(JSON.stringify((await control[method](argument)) ?? null))
}).listen(controlPath(directory))
process.once('exit', () => {
  const { user, system } = process.cpuUsage()
  const report: LastReport = { peaks: control.peaks(), counts: control.counts(), cpuMicros: user + system }
  writeFileSync(lastReportPath(directory), JSON.stringify(report))
})

await import('../../../src/main.ts')
