/** Launches the built FlockMQ program, as users run it. Requires `npm run build`. */
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { NODE_FLAGS } from '../../../deploy/node-flags.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import { brokerCore, startPinned } from '../child.ts'
import type { Launch, Launched } from './launcher.ts'

const ownProgram = resolve(import.meta.dirname, '../../../build/main.js')

/** Returns the path of the program that is built in `checkout`, or by default in this checkout. */
export function flockmqProgram(checkout?: string): string {
  const program = checkout === undefined ? ownProgram : resolve(checkout, 'build/main.js')
  if (existsSync(program)) return program
  throw new Error(`Cannot start broker "flockmq": no ${program}; run "npm run build" first`)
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
