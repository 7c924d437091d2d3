/**
 * Gossips digests of the trust that stays in each node's files, and finds the nodes that differ.
 *
 * A digest leaves a node only by gossip, whose readers can already join the cluster. Reports number the versions
 * instead. A digest of secrets is also stretched with scrypt, salted with the cluster id, and cut to 32 bits.
 */

import { createHash, scrypt } from 'node:crypto'
import { promisify } from 'node:util'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import { identityOf, parentOf } from '../../cluster/member-metadata.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import type { UnderlayPort } from '../../cluster/underlay/index.ts'
import type { SettingDifference } from '../../rpc/generated/node.ts'
import { TOKENS_KEY, type TrustItem } from '../../runtime/trust/item.ts'
import type { NodeStatus } from './node-service/status.ts'

/** The prefix of the gossip keys, and of the keys of differences. */
const PREFIX = 'trust/'
const CHECK_MS = 1_000
/** A difference is logged after this many checks, by when every node has polled its files. */
const WARN_AFTER_CHECKS = 15
const DIGEST_BYTES = 4

const REMEDIES: Readonly<Record<string, string>> = {
  'cluster.secret': 'give every node the same list of secrets, and restart those that you changed',
  'plugins.authJwt.secret': 'give every node the same secret, and restart those that you changed',
  [TOKENS_KEY]: 'give every node the same api.token and api.tokens, and run `flockmq config reload` on each',
}
const FILE_REMEDY =
  'a client may get in on only some nodes, so copy the right file to every node and run `flockmq config reload` on each'

const stretch = promisify<Buffer, string, number, Buffer>(scrypt)

export interface TrustDigestsOptions {
  underlay: Pick<UnderlayPort, 'self' | 'members' | 'member' | 'cluster'>
  keys: Pick<Keys, 'set' | 'entries'>
  clock: Clock
  log: Logger
}

export class TrustDigests {
  readonly #options: TrustDigestsOptions
  readonly #published = new Map<string, { source: unknown; clusterId: string }>()
  /** The number of consecutive checks in which each key has differed. */
  #differing = new Map<string, number>()
  readonly #checks: BackgroundTask
  #items: () => Iterable<TrustItem> = () => []

  constructor(options: TrustDigestsOptions) {
    this.#options = options
    this.#checks = new BackgroundTask(
      options.clock,
      () => this.#check(),
      (error) => {
        options.log.warn({ error: errorMessage(error) }, 'Cannot compare trust with the other nodes')
        return CHECK_MS
      },
    )
  }

  /** Follows the loaded trust until {@link stop}. A check computes nothing unless a file was reloaded. */
  async follow(items: () => Iterable<TrustItem>): Promise<void> {
    this.#items = items
    this.#checks.run()
    await this.#checks.running
  }

  stop(): void {
    this.#checks.stop()
  }

  /** Puts the differences in trust before those in settings. */
  addTo(status: NodeStatus): NodeStatus {
    const { settings } = status
    if (!settings) return status
    const own = this.#differences()
    const differences = [...own, ...settings.differences]
    return { ...status, settings: { ...settings, differing: own.length + settings.differing, differences } }
  }

  async #check(): Promise<number> {
    await this.#publish(this.#items())
    this.#warn()
    return CHECK_MS
  }

  async #publish(items: Iterable<TrustItem>): Promise<void> {
    const { underlay, keys } = this.#options
    const clusterId = underlay.cluster?.id
    const hasPeers = underlay.members().some((each) => each.id !== underlay.self.id && parentOf(each) === undefined)
    if (clusterId === undefined || !hasPeers) return
    for (const item of items) {
      const { key, source } = item
      const last = this.#published.get(key)
      if (last?.clusterId === clusterId && last.source === source) continue
      this.#published.set(key, { source, clusterId })
      const digest = await digestOf(item, clusterId)
      if (this.#checks.isStopped) return
      keys.set(PREFIX + key, digest)
    }
  }

  /** A node that is down admits no client, and is not compared. */
  #differences(): SettingDifference[] {
    const { underlay, keys } = this.#options
    const found = new Map<string, Map<string, string[]>>()
    for (const { host, key, value } of keys.entries(PREFIX)) {
      const member = underlay.member(host)
      const record = host === underlay.self.id ? underlay.self : member
      if (record === null || member?.state === 'dead' || member?.state === 'left') continue
      const [versions, digest] = [found.get(key) ?? new Map<string, string[]>(), Buffer.from(value).toString('hex')]
      found.set(key, versions.set(digest, [...(versions.get(digest) ?? []), identityOf(record).name]))
    }
    const differing = [...found.keys()].filter((key) => found.get(key)!.size > 1)
    return differing.sort().map((key) => describe(key, found.get(key)!))
  }

  #warn(): void {
    const differences = this.#differences()
    this.#differing = new Map(differences.map(({ key }) => [key, (this.#differing.get(key) ?? 0) + 1]))
    for (const { key, message } of differences)
      if (this.#differing.get(key) === WARN_AFTER_CHECKS)
        this.#options.log.warn({ key }, `Trust differs between nodes: ${message}`)
  }
}

/** Whether a difference fails `doctor`. Nodes may be meant to have different API tokens. */
export function isTrustError(key: string): boolean {
  return key.startsWith(PREFIX) && key !== PREFIX + TOKENS_KEY
}

/** Returns no bytes if the item has no entries. */
async function digestOf({ key, isSecret, entries }: TrustItem, clusterId: string): Promise<Buffer> {
  const lines = [...new Set(Array.from(entries(), (entry) => JSON.stringify(entry, sortFields)))].sort()
  if (lines.length === 0) return Buffer.alloc(0)
  const hash = createHash('sha256').update(lines.join('\n')).digest()
  return isSecret ? await stretch(hash, `${clusterId} ${key}`, DIGEST_BYTES) : hash
}

function sortFields(_name: string, value: unknown): unknown {
  if (!isMapping(value)) return value
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
}

function describe(key: string, versions: ReadonlyMap<string, string[]>): SettingDifference {
  const option = key.slice(PREFIX.length)
  const values = Array.from(versions, ([digest, nodes]) => ({ digest, nodes: nodes.toSorted() }))
    .sort((a, b) => b.nodes.length - a.nodes.length || (a.nodes[0]! < b.nodes[0]! ? -1 : 1))
    .map(({ digest, nodes }, at) => ({ value: digest === '' ? 'none' : `variant ${at + 1}`, nodes }))
  const where = values.map(({ value, nodes }) => `${value} on ${nodes.join(', ')}`).join('; ')
  return { key, values, message: `The content of ${option} differs (${where}): ${REMEDIES[option] ?? FILE_REMEDY}` }
}
