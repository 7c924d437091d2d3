/**
 * Preloaded into a node that runs from its sources. At each SIGUSR2, it removes the previous bug and plants the one in
 * the file `$PLANTED_BUG`, which holds a {@link Bug} or null as JSON.
 */
import { readFileSync } from 'node:fs'
import { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { InvariantError } from '../../../src/base/assert.ts'

export interface Bug {
  name: string
  /** A class and its method. The class is exported by `file` below `src`, or is one of Node.js. */
  method: string
  file?: string
  /** Restricts the bug to direct calls from this file. */
  caller?: string
  kind?: 'rejection' | 'invariant'
}

let restore = (): void => {}

async function plant({ name, method, file, caller = '', kind }: Bug): Promise<void> {
  const [owner, key] = method.split('.') as [string, string]
  const { prototype } = (file === undefined ? { Buffer, Duplex, Socket } : await import(`../../../src/${file}`))[owner]
  const original = prototype[key]
  if (typeof original !== 'function') throw new Error(`Cannot plant a bug: ${method} does not exist`)
  restore = () => void (prototype[key] = original)
  prototype[key] = function (this: unknown, ...args: unknown[]): unknown {
    const error = new (kind === 'invariant' ? InvariantError : TypeError)(`planted in ${name}`)
    if (!error.stack!.split('\n')[2]!.includes(caller)) return original.apply(this, args)
    // The node would take all errors from this line for repeats of one bug.
    error.stack = `${error}\n    at ${name}`
    if (kind === 'rejection') return Promise.reject(error)
    throw error
  }
}

let changes = 0
process.on('SIGUSR2', async () => {
  restore()
  const bug: Bug | null = JSON.parse(readFileSync(process.env.PLANTED_BUG!, 'utf8'))
  if (bug !== null) await plant(bug)
  console.log(`plant ${++changes} is in place`)
})
