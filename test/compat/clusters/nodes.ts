/** The nodes of a recorded cluster. Its archive has one data directory for each, named after the node. */
import { readdirSync } from 'node:fs'
import type { Fleet } from '../../support/fleet.ts'
import { reserve } from '../../support/free-ports.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { ANONYMOUS, extractArchive } from '../archive.ts'
import type { Installation } from '../installation.ts'

/** The engine of each node. They differ, so that one cluster covers both. */
const ENGINES = ['lmdb', 'rocksdb', 'lmdb']
/**
 * A node remembers its peers' gossip addresses, and tries them at each later start. These ports are below those of
 * `freePort`, so that it never reaches a node of another test.
 */
const FIRST_GOSSIP_PORT = 9_400

/** Starts a new cluster of `release` for a recording, and waits until every node has a replica of each range. */
export async function startForRecording(fleet: Fleet, release: Installation, count: number): Promise<NodeProcess[]> {
  const ports: number[] = []
  for (let port = FIRST_GOSSIP_PORT; ports.length < count; port++) if (await reserve(port)) ports.push(port)
  const set = [`cluster.seeds=${ports.map((port) => `127.0.0.1:${port}`)}`, `cluster.expect=${count}`]
  for (const [i, port] of ports.entries()) {
    await fleet.add([], { ...ANONYMOUS, program: release.program, engine: ENGINES[i]!, set }).reservePorts(port)
  }
  await fleet.startAll()
  await fleet.ready()
  await fleet.replicated(count)
  await fleet.gatesOpen()
  return fleet.nodes
}

/** Extracts a recorded cluster into an empty fleet, and adds its nodes on free ports without starting them. */
export function addRecorded(fleet: Fleet, archive: string): Promise<NodeProcess[]> {
  extractArchive(archive, fleet.directory)
  const count = readdirSync(fleet.directory).filter((name) => /^n\d+$/.test(name)).length
  return fleet.addPeers(count, (i) => ({ engine: ENGINES[i]! }))
}
