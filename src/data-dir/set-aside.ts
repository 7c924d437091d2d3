/**
 * The only functions that move or delete a store. Each needs a {@link Confirmation}. A store that was set aside is a data
 * directory of its own, `damaged/N`.
 */
import { existsSync, lstatSync, mkdirSync, readdirSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { rm, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { syncDirectory } from '../base/io/sync-directory.ts'
import { FORMAT_FILE, idIn } from './data-dir.ts'
import { LOSSY_FILE, storePath } from './engine.ts'
import { readSmallFile } from './node-record.ts'
import type { Confirmation } from './repair-plan.ts'

const DIRECTORY = 'damaged'
/** The store that is being set aside. After a crash, the next start continues to fill it. */
const STAGING = 'new'
/** Marks a store with writes that the cluster has lost. Only an operator deletes it. */
const WITNESS_FILE = 'witness'

/**
 * Empties the store directory. Resolves to the data directory that now has its files, or to null if it had none.
 * @param identity the text of `flockmq.json`
 */
export async function setAside(
  dataPath: string,
  { identity, isWitness }: { identity: string; isWitness: boolean },
  confirmation: Confirmation,
): Promise<string | null> {
  const store = storePath(dataPath)
  const root = rootOf(dataPath)
  const staging = join(root, STAGING)
  const names = namesIn(store).filter((name) => ![DIRECTORY, LOSSY_FILE, 'lost+found'].includes(name))
  if (names.length === 0 && !existsSync(staging)) return null
  mkdirSync(storePath(staging), { recursive: true, mode: 0o700 })
  writeFileSync(join(staging, FORMAT_FILE), identity, { mode: 0o600, flush: true })
  if (isWitness) writeFileSync(join(staging, WITNESS_FILE), '', { mode: 0o600, flush: true })
  for (const name of names) renameSync(join(store, name), join(storePath(staging), name))
  syncDirectory(storePath(staging))
  // If rebuilding fails repeatedly, the first store has the most data and the last one the newest.
  const superseded = replacedStores(dataPath, confirmation.node).slice(1)
  const path = join(root, String(Math.max(0, ...numbersIn(root)) + 1))
  renameSync(staging, path)
  syncDirectory(root)
  await deleteReplaced(dataPath, confirmation, superseded)
  return path
}

/** Deletes stores that this node has set aside. By default, those are all but the witnesses. */
export async function deleteReplaced(
  dataPath: string,
  { node }: Confirmation,
  paths = replacedStores(dataPath, node),
): Promise<void> {
  for (const path of paths) {
    // `flockmq.json` goes last, so that an interrupted deletion is continued.
    await rm(storePath(path), { recursive: true, force: true })
    await rm(path, { recursive: true, force: true })
  }
  // This fails if anything else is there.
  await rmdir(rootOf(dataPath)).catch(() => {})
}

/** Lists the stores that a node has set aside and may delete, oldest first. */
export function replacedStores(dataPath: string, node: string): string[] {
  const isOwn = (path: string) => idIn(readSmallFile(join(path, FORMAT_FILE))) === node
  return storesAside(dataPath).filter((path) => !existsSync(join(path, WITNESS_FILE)) && isOwn(path))
}

export function witnessStores(dataPath: string): string[] {
  return storesAside(dataPath).filter((path) => existsSync(join(path, WITNESS_FILE)))
}

export function storesAside(dataPath: string): string[] {
  const root = rootOf(dataPath)
  return numbersIn(root).map((number) => join(root, String(number)))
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
