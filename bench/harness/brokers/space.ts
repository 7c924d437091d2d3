/** Checks that the nodes of a cluster return the disk space of deleted data. */
import { existsSync, statfsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { directoryBytes } from '../generator/disk-cost.ts'
import type { LocalCluster, LocalClusterNode } from './local-cluster.ts'

const POLL_MS = 250
/** Space must be free after five minutes. The benchmark waits a little longer, and then reports a miss. */
const FREE_MS_MAX = 330_000
/** Space counts as free once no more than this share of the deleted bytes remains, plus capacity for the Raft log. */
const GARBAGE = { share: 0.1, bytes: 64 * 2 ** 20 }

/** Returns false if some node does not free the space in time. The sizes are those on one node. */
export async function untilFree(cluster: LocalCluster, keptBytes: number, deletedBytes: number): Promise<boolean> {
  const bytesMax = keptBytes + GARBAGE.share * deletedBytes + GARBAGE.bytes
  for (const endMs = performance.now() + FREE_MS_MAX; performance.now() < endMs; await delay(POLL_MS)) {
    if (Math.max(...(await occupiedBytes(cluster))) <= bytesMax) return true
  }
  return false
}

/** Returns the size of each node's data, without RocksDB's write-ahead log, which has a fixed limit, or LMDB's free pages. */
export function occupiedBytes(cluster: LocalCluster): Promise<number[]> {
  const of = async (node: LocalClusterNode) => {
    const directory = node.target.directory!
    const bytes = directoryBytes(directory, (name) => !name.endsWith('.log'))
    if (!holdsLmdb(directory)) return bytes
    const { bavail, bsize } = statfsSync(directory)
    return bytes - ((await cluster.metric('flockmq_store_disk_free_bytes', '', [node])) - bavail * bsize)
  }
  return Promise.all(cluster.running.map(of))
}

function holdsLmdb(directory: string): boolean {
  return existsSync(join(directory, 'store', 'lmdb'))
}
