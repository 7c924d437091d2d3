/** Damaged stores that are kept until their replacement is verified. Each `damaged/N` is a data directory of its own. */
import { existsSync, lstatSync, mkdirSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { syncDirectory } from '../../base/io/sync-directory.ts'
import { FORMAT_FILE } from '../data-dir/data-dir.ts'
import { LOSSY_FILE, storePath } from '../engine.ts'

const DIRECTORY = 'damaged'
/** Marks a store with writes that the cluster has lost. Only an operator deletes it. */
const WITNESS_FILE = 'witness'

/** Empties the store directory. Returns the data directory that now has its files, or null if it had none. */
export function setAside(dataPath: string, identity: string, isWitness: boolean): string | null {
  const store = storePath(dataPath)
  const root = rootOf(dataPath)
  // After a crash, the next start continues to fill this directory.
  const staging = join(root, 'new')
  const names = namesIn(store).filter((name) => ![DIRECTORY, LOSSY_FILE, 'lost+found'].includes(name))
  if (names.length === 0 && !existsSync(staging)) return null
  mkdirSync(storePath(staging), { recursive: true, mode: 0o700 })
  writeFileSync(join(staging, FORMAT_FILE), identity, { mode: 0o600, flush: true })
  if (isWitness) writeFileSync(join(staging, WITNESS_FILE), '', { mode: 0o600, flush: true })
  for (const name of names) renameSync(join(store, name), join(storePath(staging), name))
  syncDirectory(storePath(staging))
  // If rebuilding fails repeatedly, the first store has the most data and the last one the newest.
  const superseded = storesAside(dataPath, 'replaced').slice(1)
  const path = join(root, String(Math.max(0, ...numbersIn(root)) + 1))
  renameSync(staging, path)
  syncDirectory(root)
  for (const each of superseded) rmSync(each, { recursive: true, force: true })
  return path
}

/** Lists the stores that are set aside, oldest first. */
export function storesAside(dataPath: string, kind: 'replaced' | 'witness'): string[] {
  const root = rootOf(dataPath)
  const paths = numbersIn(root).map((number) => join(root, String(number)))
  return paths.filter((path) => existsSync(join(path, WITNESS_FILE)) === (kind === 'witness'))
}

export async function deleteReplaced(dataPath: string): Promise<void> {
  const hasWitness = storesAside(dataPath, 'witness').length > 0
  for (const path of hasWitness ? storesAside(dataPath, 'replaced') : [rootOf(dataPath)]) {
    if (existsSync(path)) await rm(path, { recursive: true, force: true })
  }
}

/** A rename cannot leave a file system, so a store that is a link or a mount point keeps its predecessors inside. */
function rootOf(dataPath: string): string {
  const store = lstatSync(storePath(dataPath), { throwIfNoEntry: false })
  const isElsewhere = store !== undefined && (store.isSymbolicLink() || store.dev !== statSync(dataPath).dev)
  return join(isElsewhere ? storePath(dataPath) : dataPath, DIRECTORY)
}

function numbersIn(root: string): number[] {
  return namesIn(root)
    .filter((name) => /^[1-9]\d*$/.test(name))
    .map(Number)
    .sort((a, b) => a - b)
}

function namesIn(path: string): string[] {
  return existsSync(path) ? readdirSync(path) : []
}
