import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import type { Logger } from '../base/logging.ts'
import { identityOf } from '../cluster/member-metadata.ts'
import { isAddress } from '../cluster/underlay/core/member.ts'
import type { Address, UnderlayPort } from '../cluster/underlay/index.ts'
import { endpointOf } from '../cluster/underlay/shell/addresses.ts'
import type { MetaObserver } from '../kv/meta/index.ts'

/** The name and address that another node had when it was last seen alive. */
export interface KnownNode {
  id: string
  name: string
  /** The node's gossip address. */
  address: Address
  /** Set once the node is decommissioned. Its entry stays, to name a seed that still points to it. */
  isRemoved?: true
}

const FILE = 'members.json'
const ENTRIES_MAX = 512
const CONNECT_MS_MAX = 2_000

/**
 * Keeps a file in the data directory up to date with the other nodes' names and addresses. `flockmq recover`, which
 * runs while this node is stopped, reads the file to find out which other replicas are still running. Returns a
 * function that stops the updates.
 */
export function recordAddresses(
  underlay: Pick<UnderlayPort, 'members' | 'on'>,
  meta: Pick<MetaObserver, 'state' | 'follow'>,
  dataPath: string,
  log: Logger,
): () => void {
  const path = join(dataPath, FILE)
  let known = readAddresses(dataPath)
  let written = JSON.stringify(known)
  const update = () => {
    const alive = underlay.members().filter(({ state }) => state === 'alive')
    const current = alive.map((host) => ({ id: host.id, name: identityOf(host).name, address: host.address }))
    const isReplaced = (old: KnownNode) => current.some(({ id, address }) => id === old.id || address === old.address)
    known = [...current, ...known.filter((old) => !isReplaced(old))].slice(0, ENTRIES_MAX)
    for (const node of known) if (meta.state.gone.has(node.id)) node.isRemoved = true
    const text = JSON.stringify(known.toSorted((a, b) => (a.id < b.id ? -1 : 1)))
    if (text === written) return
    try {
      writeFileSync(`${path}.tmp`, text, { mode: 0o600 })
      renameSync(`${path}.tmp`, path)
      written = text
    } catch (error) {
      log.debug({ err: error, path }, "Cannot save the other nodes' addresses in the data directory")
    }
  }
  update()
  const stops = [underlay.on(update), meta.follow(({ type }) => type === 'gone' && update())]
  return () => {
    for (const stop of stops) stop()
  }
}

/**
 * Reads the recorded addresses of the other nodes. Returns none if the file is missing or damaged, because the file is
 * only a safeguard and is not synced.
 */
export function readAddresses(dataPath: string): KnownNode[] {
  try {
    const entries: KnownNode[] = JSON.parse(readFileSync(join(dataPath, FILE), 'utf8'))
    return entries.filter(
      ({ id, name, address }) => typeof id === 'string' && typeof name === 'string' && isAddress(address),
    )
  } catch {
    return []
  }
}

/** Whether something accepts TCP connections at the node's gossip address. */
export function isListening({ address }: KnownNode): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ ...endpointOf(address), timeout: CONNECT_MS_MAX })
    const finish = (listening: boolean) => {
      socket.destroy()
      resolve(listening)
    }
    socket.once('connect', () => finish(true))
    socket.once('timeout', () => finish(false))
    socket.once('error', () => finish(false))
  })
}
