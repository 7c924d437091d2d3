import { accessSync, constants, existsSync, lstatSync, readdirSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, join, sep } from 'node:path'
import { CommandError, EXIT, usageError } from '../../../../command/exit.ts'
import { isLocked } from '../../../../data-dir/file-lock.ts'
import { findHolder, KERNEL_LOCK_FILE } from '../../../../data-dir/lock.ts'
import { storesAside } from '../../../../data-dir/set-aside.ts'
import { enginesIn } from '../../../../kv/engine/salvage/copy.ts'

/** Returns the store of a data directory, or the directory itself if it is a store. Throws if a node is using it. */
export function findStore(directory: string): string {
  const refuse = (reason: string): Error => new CommandError(EXIT.failed, `Cannot salvage "${directory}": ${reason}`)
  if (!statSync(directory, { throwIfNoEntry: false })?.isDirectory()) throw refuse('there is no such directory')
  const path = realpathSync(directory)
  const store = readdirSync(path).includes('store') ? join(path, 'store') : path
  accessSync(store, constants.R_OK | constants.X_OK)
  const engines = enginesIn(store)
  if (engines.length > 1) throw refuse('it contains both a RocksDB and an LMDB database; move one of them away')
  if (engines.length === 0) {
    const advice =
      storesAside(path).map((each) => `try the store that was set aside in "${each}"`)[0] ?? 'restore a backup instead'
    throw refuse(`it has no store/lmdb/data.mdb and no table or log file in store/rocksdb; ${advice}`)
  }
  const data = dirname(store)
  if (basename(store) === 'store' && (isLocked(join(data, KERNEL_LOCK_FILE), 'shared') || findHolder(data) !== null)) {
    throw refuse('a node is using it; stop the node, or use `flockmq backup`')
  }
  return store
}

/** Throws unless salvage can create `files`, and a directory in `scratch`, without replacing anything or changing `sources`. */
export function checkOutputs(sources: readonly string[], files: readonly string[], scratch: string): void {
  for (const file of files) {
    if (file === '-') throw usageError('Salvage cannot write to standard output: name a file')
    if (lstatSync(file, { throwIfNoEntry: false }))
      throw usageError(`"${file}" exists: choose another name, or delete it`)
  }
  for (const directory of [...files.map((file) => dirname(file)), scratch]) {
    if (!existsSync(directory)) throw usageError(`Cannot write to "${directory}": there is no such directory`)
    if (sources.some((source) => (realpathSync(directory) + sep).startsWith(realpathSync(source) + sep))) {
      throw usageError(`Cannot write to "${directory}": it is inside the directory that is being salvaged`)
    }
  }
}
