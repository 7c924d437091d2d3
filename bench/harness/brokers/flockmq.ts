/** Launches the built FlockMQ program, as users run it. Requires `npm run build`. */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { NODE_FLAGS } from '../../../deploy/node-flags.ts'
import { cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import { brokerCore, startPinned } from '../child.ts'
import { count, formatNumber } from '../report.ts'
import type { Launch, Launched } from './launcher.ts'

const ownProgram = resolve(import.meta.dirname, '../../../build/main.js')
const SAMPLE_MS = 250

/** Returns the path of the program that is built in `checkout`, or by default in this checkout. */
export function flockmqProgram(checkout?: string): string {
  const program = checkout === undefined ? ownProgram : resolve(checkout, 'build/main.js')
  if (existsSync(program)) return program
  throw new Error(`Cannot start broker "flockmq": no ${program}; run "npm run build" first`)
}

/** Runs a command such as `backup` to its end, and returns a description of what it cost. Throws if it fails. */
export async function runFlockmq(args: readonly string[], checkout?: string): Promise<string> {
  const child = startPinned(null, process.execPath, [...NODE_FLAGS, flockmqProgram(checkout), ...args])
  const used = { mib: 0, cpuMicros: 0 }
  const sampler = setInterval(() => {
    used.mib = Math.max(used.mib, rssMib(child.pid, 'RssAnon') ?? 0)
    used.cpuMicros = cpuMicros(child.pid) ?? used.cpuMicros
  }, SAMPLE_MS)
  const [code] = await once(child.process, 'close').finally(() => clearInterval(sampler))
  if (code !== 0) throw new Error(`flockmq ${args[0]} failed:\n${child.output()}`)
  return `the command used ${formatNumber(used.cpuMicros / 1e6)} CPU s and ${count(used.mib)} MiB`
}

export async function launchFlockmq({ port, directory, set, allCores, first, checkout }: Launch): Promise<Launched> {
  const [apiPort, wsPort] = [await freePort(), await freePort()]
  const settings = [
    `mqtt.listeners.tcp.port=${port}`,
    `mqtt.listeners.ws.port=${wsPort}`,
    `api.port=${apiPort}`,
    'cluster.port=0',
    'rpc.port=0',
    'log.level=warn',
    ...set,
  ]
  // Use the same Node flags as `npm start` and the `flockmq` command.
  const args = [
    ...NODE_FLAGS,
    flockmqProgram(checkout),
    'start',
    '--data',
    directory,
    ...settings.flatMap((setting) => ['--set', setting]),
  ]
  return { child: startPinned(allCores ? null : brokerCore, process.execPath, args, { first }), apiPort }
}
