/** Observes the entries that a release's ranges apply, by wrapping methods of its source. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as entries from '../../../src/kv/range/entry.ts'
import type * as ranges from '../../../src/kv/range/range.ts'
import type * as schema from '../../../src/kv/range/schema.ts'
import type { ErasedCoprocessor, ErasedRange } from '../../../src/kv/store/erased-types.ts'
import type * as stores from '../../../src/kv/store/store.ts'
import type { Step } from './log.ts'

/** Imports a module of the checkout in `root`. */
export function importFrom<Module>(root: string, path: string): Promise<Module> {
  return import(pathToFileURL(join(root, path)).href)
}

/** Returns a function that removes and returns the steps since its last call. Only one cluster may run at a time. */
export async function tapRanges(root: string): Promise<() => Step[]> {
  const { Range, FIRST_INDEX } = await importFrom<typeof ranges>(root, 'src/kv/range/range.ts')
  const { encodeEntry } = await importFrom<typeof entries>(root, 'src/kv/range/entry.ts')
  const { encodeDescriptor } = await importFrom<typeof schema>(root, 'src/kv/range/schema.ts')
  const { Store } = await importFrom<typeof stores>(root, 'src/kv/store/store.ts')

  const coprocessors = new Map<string, ErasedCoprocessor>()
  const { open } = Store.prototype
  Store.prototype.open = function (this: stores.Store, ...args: Parameters<typeof open>) {
    coprocessors.set(args[0].service, args[0])
    return open.apply(this, args)
  } as typeof open

  /** By range and index. Every replica applies an entry, and does so again after a crash. */
  const steps = new Map<string, Step>()
  const observe = <Result>(range: ErasedRange, kind: Step[1], apply: () => Result, encode: () => Uint8Array) => {
    const { latest: descriptor, applied: before } = range
    const add = (index: number, kind: Step[1], encode: () => Uint8Array, checksum: number) => {
      const key = `${descriptor.id} ${index}`
      const step = steps.getOrInsertComputed(key, () => [descriptor.id, kind, encode().toHex(), checksum])
      if (step[1] !== kind || step[3] !== checksum) throw new Error(`The replicas differ at ${key}: use another seed`)
    }
    // A range that a split has created starts at a later version.
    if (before.index === FIRST_INDEX && descriptor.epoch.version === 1)
      add(before.index, 'bootstrap', () => encodeDescriptor(descriptor), before.hash)
    const result = apply()
    if (range.applied.index > before.index) add(range.applied.index, kind, encode, range.applied.hash)
    return result
  }

  const prototype: ErasedRange = Range.prototype
  const { apply, applyNothing, applyReplicas } = prototype
  prototype.apply = function (entry, ...rest) {
    const encode = () => encodeEntry(entry, (commands) => coprocessors.get(this.latest.service)!.encode(commands))
    return observe(this, 'entry', () => apply.call(this, entry, ...rest), encode)
  }
  prototype.applyNothing = function (ahead) {
    const encode = () => new Uint8Array()
    return observe(this, 'empty', () => applyNothing.call(this, ahead), encode)
  }
  prototype.applyReplicas = function (replicas) {
    const encode = () => encodeDescriptor(this.latest)
    return observe(this, 'replicas', () => applyReplicas.call(this, replicas), encode)
  }

  return () => {
    const taken = [...steps.values()]
    steps.clear()
    return taken
  }
}
