import type { Coprocessor, MutateContext, Mutation, Reader } from '../../kv/range/coprocessor.ts'
import { isTenantRemoval, type TenantRemoval, withTenantRemoval } from '../../kv/range/tenant-removal.ts'
import type { RecoveryNotice } from '../../kv/store/offline/unsafe-recovery.ts'
import { decodeCommands, encodeCommands, type StreamCommand, type StreamResponse } from './codec.ts'
import { drop, isRemoval, purge } from './erase.ts'
import { type HeadUpdate, Partition } from './partition.ts'
import { query, type StreamQuery, type StreamQueryResult, scanOf } from './queries.ts'
import { alignSplitKey, type PartitionName, partitionsIn } from './schema.ts'
import { STREAM_REMOVER } from './tenant-removal.ts'
import { Transaction } from './transaction.ts'

export type StreamCoprocessor = Coprocessor<StreamCommand, StreamResponse, StreamQuery, StreamQueryResult, HeadUpdate>

/** The state machine of streams. It has no timed commands, because expiry may involve several ranges. */
export const streamCoprocessor: StreamCoprocessor = {
  service: 'stream',
  version: 1,
  encode: encodeCommands,
  decode: decodeCommands,
  grows: (command) => command.type === 'append' || command.type === 'restore',
  erases: (command) =>
    command.type === 'purge' || command.type === 'remove' || isRemoval(command) || isTenantRemoval(command),
  mutate: withTenantRemoval(mutate, STREAM_REMOVER),
  query,
  scanOf,
  isExport: (request) =>
    ('read' in request ? request.read.isExport : request.type === 'status' && request.isExport) === true,
  alignSplitKey,
  due: () => [],
  nextDueMs: () => null,
}

export const STREAM_RECOVERY: RecoveryNotice = {
  service: streamCoprocessor.service,
  logic: streamCoprocessor.version,
  batch: new Uint8Array(encodeCommands([{ type: 'recovered', name: '' }])),
}

function mutate(
  commands: readonly Exclude<StreamCommand, TenantRemoval>[],
  reader: Reader,
  context: MutateContext,
): Mutation<StreamResponse, HeadUpdate> {
  const txn = new Transaction(reader, context)
  const partitions = new Map<PartitionName, Partition>()
  const partitionOf = (name: PartitionName): Partition => {
    let partition = partitions.get(name)
    if (partition === undefined) partitions.set(name, (partition = new Partition(txn, name)))
    return partition
  }
  const responses = commands.map((command) => {
    if (command.type === 'drop') return drop(txn, command)
    if (command.type === 'purge') return purge(txn, command)
    if (command.type !== 'recovered') return partitionOf(command.name).apply(command)
    for (const name of partitionsIn(reader)) partitionOf(name).apply(command)
    return null
  })
  const effects = [...partitions.values()].flatMap((partition) => partition.finish() ?? [])
  return { writes: txn.writes, responses, effects }
}
