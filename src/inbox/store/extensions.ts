/**
 * Encodes the protobuf messages in commands and records. To add a field, declare it in `inbox_store.proto` and
 * run `npm run proto`. A field that was not set is absent after decoding.
 */
import type { BinaryWriter } from '../../base/bytes/binary.ts'
import { errorMessage } from '../../base/errors.ts'
import type * as proto from '../../rpc/generated/inbox-store.ts'
import { storedSchemaOf } from '../../rpc/services/schema.ts'
import type { FilterProgress, RetainedProgress } from '../sessions/contract.ts'
import { damaged, type RecordReader } from './wire.ts'

export type AsideJob = Readonly<Partial<proto.AsideJob> & { sequence: number; keyHash: number }>
export type CommandExtension = Partial<proto.CommandExtension>
type AddDeadLetter = Partial<Omit<proto.AddDeadLetter, 'id'>> & { id?: string }
export type GroupExtension = Partial<Omit<proto.GroupExtension, 'aside'>> & { aside?: readonly AsideJob[] }
export type SubscriptionExtension = RetainedProgress &
  Partial<Record<Exclude<keyof proto.SubscriptionExtension, keyof RetainedProgress>, number>>

interface Extensions {
  AddDeadLetter: AddDeadLetter
  CommandExtension: CommandExtension
  FailureExtension: Partial<proto.FailureExtension>
  GroupExtension: GroupExtension
  LiftExpiry: Partial<proto.LiftExpiry>
  MarkRouted: { numbers?: readonly number[] }
  NoteProgress: { filters?: readonly FilterProgress[] }
  SubscriptionExtension: SubscriptionExtension
}

type Type = ReturnType<ReturnType<typeof storedSchemaOf>['lookupType']>

const types: Partial<Record<keyof Extensions, Type>> = {}

function typeNamed(name: keyof Extensions): Type {
  return (types[name] ??= storedSchemaOf('flockmq/inbox/v1/inbox_store.proto').lookupType(`flockmq.inbox.v1.${name}`))
}

/** Reads the schema in advance. A replica must not need a file, or a free file descriptor, to apply a command. */
export function loadExtensions(): void {
  typeNamed('CommandExtension')
}

export function writeExtension<Name extends keyof Extensions>(
  writer: BinaryWriter,
  name: Name,
  extension: Extensions[Name],
): void {
  const type = typeNamed(name)
  writer.bytes(type.encode(type.fromObject(extension)).finish())
}

export function readExtension<Name extends keyof Extensions>(reader: RecordReader, name: Name): Extensions[Name] {
  const type = typeNamed(name)
  const bytes = reader.bytes()
  try {
    return type.toObject(type.decode(bytes), { longs: Number, enums: String })
  } catch (error) {
    throw damaged(`its ${name} cannot be decoded (${errorMessage(error)})`)
  }
}
