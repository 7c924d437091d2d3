import type { Gate } from '../cluster/feature-gates.ts'

export interface KeySpaceDeclaration {
  /** The node role that hosts the ranges. The balancer rules of the service with that name are the defaults. */
  role: 'dist' | 'inbox' | 'retain'
  /** The feature gate that must be open before the first range is created. */
  gate: Gate
  /**
   * The options of its RocksDB column family. `memtable` and `cache` are fractions of the configured memory, on top of
   * what the other families get. They are allocated only when the family is used. `bulk` marks a family that holds
   * gigabytes in values of tens of kilobytes. It gets large memtables and files instead, unless memory or disk is scarce.
   */
  rocksdb: { compaction: 'level' | 'universal'; memtable: number; cache: number; bulk?: boolean }
}

/**
 * The key spaces that are created on first use. Each is a service with its own ranges and column family. Names consist
 * of lowercase letters. Only append to this table: the wire and disk formats depend on the positions.
 */
export const KEY_SPACES = {
  delayed: { role: 'inbox', gate: 'delayed', rocksdb: { compaction: 'universal', memtable: 0.08, cache: 0.1 } },
  stream: { role: 'inbox', gate: 'streams', rocksdb: { compaction: 'level', memtable: 0.25, cache: 0.5, bulk: true } },
} as const satisfies Record<string, KeySpaceDeclaration>

export type KeySpaceName = keyof typeof KEY_SPACES
export const KEY_SPACE_NAMES = Object.keys(KEY_SPACES) as readonly KeySpaceName[]

export function isKeySpace(name: string): name is KeySpaceName {
  return Object.hasOwn(KEY_SPACES, name)
}

/** Whether a service is a key space that is declared as `bulk`. */
export function isBulk(service: string): boolean {
  if (!isKeySpace(service)) return false
  const { rocksdb }: KeySpaceDeclaration = KEY_SPACES[service]
  return rocksdb.bulk === true
}

/** Returns the node role that hosts a service's ranges. */
export function roleOf(service: string): string {
  return isKeySpace(service) ? KEY_SPACES[service].role : service
}

/** Returns `roles`, followed by the key spaces that a node with these roles hosts. */
export function withKeySpaces(roles: readonly string[]): string[] {
  return [...roles, ...KEY_SPACE_NAMES.filter((name) => roles.includes(roleOf(name)))]
}
