import type { OptionTable } from '../base/options/option.ts'

const MIB = 1024 * 1024

/** Options of the storage engine. */
export const STORE_OPTIONS = {
  engine: {
    type: 'choice',
    default: 'auto',
    choices: ['auto', 'rocksdb', 'lmdb', 'memory'],
    sentence:
      "Storage engine. 'auto' uses RocksDB on Linux if its binary loads, and otherwise LMDB. An existing data directory keeps its engine. 'memory' loses all state on exit.",
  },
  cacheBytes: {
    type: 'integer',
    default: 64 * MIB,
    min: 4 * MIB,
    max: 1024 * 1024 * MIB,
    unit: 'bytes',
    sentence:
      'Size of the block cache (RocksDB only). Each kind of data gets a fixed share of it, and at most 4 GiB. The default is lower with less than 1 GiB of memory.',
  },
  memtableBytes: {
    type: 'integer',
    default: 52 * MIB,
    min: 4 * MIB,
    max: 1024 * MIB,
    unit: 'bytes',
    sentence:
      'Memory for memtables (RocksDB only). The write-ahead log grows to about three times this size, or up to 1.2 GiB with streams. From 32MiB to 216MiB, queues get 128 MiB of their own and up to 540 MiB of log, if the node has 3 GiB of memory and a disk of 8 GiB. A larger value reduces the disk writes of a backlog, but queues can then fill only half of the disk. Below 32MiB, streams keep far more files open. The default is lower with less than 1 GiB of memory.',
  },
  copyBytesPerSecond: {
    type: 'integer',
    default: 256 * MIB,
    min: MIB,
    max: 1024 * 1024 * MIB,
    unit: 'bytes',
    sentence:
      'Maximum bytes per second that this node sends to copy replicas to other nodes. Lower it if copies saturate the network.',
  },
  scrubIntervalMs: {
    type: 'integer',
    default: 60_000,
    min: 1_000,
    max: 30 * 86_400_000,
    unit: 'ms',
    sentence:
      'Time between the starts of two passes of the scrub, which reads all stored data and compares it with the other replicas. A pass over a large store takes longer, because its rate is limited.',
  },
  hangMs: {
    type: 'integer',
    default: 5_000,
    min: 100,
    max: 600_000,
    unit: 'ms',
    sentence:
      'Duration after which a disk write counts as stalled. Until it completes, the node reports the stall in /readyz, and requests that need its disk wait.',
  },
  acceptLoss: {
    type: 'boolean',
    default: false,
    sentence:
      'Starts the node even though its disk has lost acknowledged writes. Set it for one start only, once you know what was lost.',
  },
} as const satisfies OptionTable
