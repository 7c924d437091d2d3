/** Restores the small files of a data directory from their copies in the node record. */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type SavedState, StateFile } from '../cluster/underlay/shell/state-file.ts'
import { readAddresses } from './address-book.ts'
import { CLUSTER_FILE, FORMAT_FILE } from './data-dir.ts'
import { INCARNATION_FILE, writeIncarnation } from './incarnations.ts'
import { type NodeRecord, readSmallFile } from './node-record.ts'

/** A restored incarnation skips this many numbers, which the node may have used since they were last copied. */
const INCARNATIONS_SKIPPED = 100

/** Returns the names of the files that it has restored. */
export function restoreSmallFiles(dataPath: string, record: NodeRecord): string[] {
  mkdirSync(dataPath, { recursive: true, mode: 0o700 })
  return [
    ...(restoreIdentity(dataPath, record) ? [FORMAT_FILE] : []),
    ...(restoreMembership(dataPath, record) ? [CLUSTER_FILE] : []),
    ...(restoreIncarnation(dataPath, record) ? [INCARNATION_FILE] : []),
  ]
}

/** After a rollback, raises both incarnations above those of the forgotten starts. The latest of those had `known`. */
export function skipIncarnations(
  dataPath: string,
  { membership, leaseIncarnation }: NodeRecord,
  known: number,
  lonely = false,
): void {
  if (!membership?.cluster) return
  const skipped = Math.max(0, known - membership.incarnation) + INCARNATIONS_SKIPPED
  writeIncarnation(dataPath, leaseIncarnation + skipped)
  const cluster = { ...membership.cluster, lonely, founding: false }
  membershipFile(dataPath).writeNow({ ...membership, cluster, incarnation: membership.incarnation + skipped })
}

export function membershipFile(dataPath: string): StateFile {
  return new StateFile(join(dataPath, CLUSTER_FILE))
}

function restoreIdentity(dataPath: string, record: NodeRecord): boolean {
  const file = join(dataPath, FORMAT_FILE)
  const text = readSmallFile(file)
  record.identity ||= text
  if (text === record.identity) return false
  writeFileSync(`${file}.new`, record.identity, { mode: 0o600, flush: true })
  renameSync(`${file}.new`, file)
  return true
}

function restoreMembership(dataPath: string, { membership: copy }: NodeRecord): boolean {
  if (copy === null) return false
  const file = membershipFile(dataPath)
  let state: SavedState | null = null
  try {
    state = file.read()
  } catch {
    // This throws if the cause is not damage, such as a missing permission.
    readSmallFile(join(dataPath, CLUSTER_FILE))
  }
  if (state === null || !mayFollow(state, copy)) {
    file.writeNow({ ...copy, incarnation: copy.incarnation + INCARNATIONS_SKIPPED })
    return true
  }
  // An address that no other file confirms is either very recent or damaged. The node must not gossip to a wrong host.
  const confirmed = new Set([...copy.peers, ...readAddresses(dataPath).map(({ address }) => address)])
  const peers = state.peers.filter((peer) => confirmed.has(peer))
  if (peers.length < Math.max(state.peers.length, Math.min(1, copy.peers.length)))
    file.writeNow({ ...state, peers: [...new Set([...peers, ...copy.peers])] })
  return false
}

/** Whether a node can have written `state` after `copy`. */
function mayFollow(state: SavedState, copy: SavedState): boolean {
  if (state.incarnation < copy.incarnation) return false
  if (copy.cluster === null) return true
  if (state.clusterName !== copy.clusterName) return false
  // A node that has always been alone may still give up its cluster for an older one.
  if (copy.cluster.lonely) return true
  const { id, formedAtMs } = copy.cluster
  return state.cluster?.id === id && state.cluster.formedAtMs === formedAtMs && !state.cluster.lonely
}

function restoreIncarnation(dataPath: string, { leaseIncarnation: copy }: NodeRecord): boolean {
  const number = Number(readSmallFile(join(dataPath, INCARNATION_FILE)))
  if (copy === 0 || (Number.isSafeInteger(number) && number >= copy)) return false
  writeIncarnation(dataPath, copy + INCARNATIONS_SKIPPED)
  return true
}
