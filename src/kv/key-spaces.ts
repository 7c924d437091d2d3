export interface KeySpaceDeclaration {
  /** The node role that hosts the ranges. The balancer rules of the key space with that name are the defaults. */
  role: 'dist' | 'inbox' | 'retain'
  /**
   * The options of its RocksDB column family. `memtable` and `cache` are fractions of the configured memory, on top of
   * what the other families get. They are allocated only when the family is used. `bulk` marks a family that holds
   * gigabytes in values of tens of kilobytes. It gets large memtables and files instead, unless memory or disk is scarce.
   */
  rocksdb: { compaction: 'level' | 'universal'; memtable: number; cache: number; bulk?: boolean }
}

/**
 * The lazy key spaces, which are created on first use. Each has its own ranges and column family. Names consist
 * of lowercase letters. Only append to this table: the wire and disk formats depend on the positions.
 */
export const LAZY_KEY_SPACES = {
  delayed: { role: 'inbox', rocksdb: { compaction: 'universal', memtable: 0.08, cache: 0.1 } },
  stream: { role: 'inbox', rocksdb: { compaction: 'level', memtable: 0.25, cache: 0.5, bulk: true } },
} as const satisfies Record<string, KeySpaceDeclaration>

export type LazyKeySpaceName = keyof typeof LAZY_KEY_SPACES
export const LAZY_KEY_SPACE_NAMES = Object.keys(LAZY_KEY_SPACES) as readonly LazyKeySpaceName[]

export function isLazyKeySpace(name: string): name is LazyKeySpaceName {
  return Object.hasOwn(LAZY_KEY_SPACES, name)
}

/** Whether a key space is declared as `bulk`. */
export function isBulk(keySpace: string): boolean {
  if (!isLazyKeySpace(keySpace)) return false
  const { rocksdb }: KeySpaceDeclaration = LAZY_KEY_SPACES[keySpace]
  return rocksdb.bulk === true
}

/** Returns the node role that hosts a key space's ranges. */
export function roleOf(keySpace: string): string {
  return isLazyKeySpace(keySpace) ? LAZY_KEY_SPACES[keySpace].role : keySpace
}

/** Returns `roles`, followed by the lazy key spaces that a node with these roles hosts. */
export function withLazyKeySpaces(roles: readonly string[]): string[] {
  return [...roles, ...LAZY_KEY_SPACE_NAMES.filter((name) => roles.includes(roleOf(name)))]
}
