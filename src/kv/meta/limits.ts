import { BrokerError } from '../../base/errors.ts'
import type { RecordCommand } from '../records/contract.ts'
import { checkRecordCommand, recordCommandBytes } from '../records/limits.ts'
import type { MetaCommand } from './contract.ts'

/** Limits on the cluster metadata. They are low because every node keeps all of it in memory. */
export const META_LIMITS = {
  /** Maximum UTF-8 length of a node id or of the name of a key space, feature, section or setting. */
  nameBytesMax: 512,
  /** The size within which a feature should keep its values. */
  valueBytesMax: 64 * 1024,
  /**
   * A larger value is refused, because no backup could restore it. This is above `valueBytesMax`, which earlier releases
   * did not enforce, and which the tombstone of a connector can exceed because its masked secrets may be longer.
   */
  valueBytesHardMax: 2 ** 20,
  /** Maximum total bytes of all settings in the cluster metadata, including their names. */
  settingsBytesMax: 16 * 2 ** 20,
  settingsMax: 100_000,
  changesMax: 100,
  featuresMax: 256,
  membersMax: 256,
} as const

/**
 * Replaces two of {@link META_LIMITS} once its feature gate is open, because the metadata then has a record for each tenant
 * of the configuration files. All replicas must refuse the same commands, so other numbers need another gate.
 */
export const RAISED_META_LIMITS = {
  gate: 'stored-settings',
  settingsBytesMax: 256 * 2 ** 20,
  settingsMax: 500_000,
} as const

/** Record commands are refused until this gate is open. */
export const RECORDS_GATE = 'users'

/** Once this gate is open, commands skip scans that earlier releases made, and a section with a limit has stored totals. */
export const FEWER_SCANS_GATE = 'tenant-lifecycle'

/**
 * The size in bytes that is assumed for every cluster metadata command when queue limits are checked. A constant
 * suffices because these commands are rare and mostly small.
 */
const COMMAND_BYTES = 1_024

export function isRecordCommand(command: MetaCommand): command is RecordCommand {
  return command.type === 'write-records' || command.type === 'append-records'
}

/** Returns the size that a command counts towards the limits of proposal queues and log entries. */
export function metaCommandBytes(command: MetaCommand): number {
  return COMMAND_BYTES + (isRecordCommand(command) ? recordCommandBytes(command) : 0)
}

/** Validates a command before it is proposed. Throws INVALID_ARGUMENT. */
export function checkCommand(command: MetaCommand): void {
  if (isRecordCommand(command)) return checkRecordCommand(command)
  for (const name of namesOf(command)) checkName(name)
  if ('incarnation' in command && !(Number.isSafeInteger(command.incarnation) && command.incarnation >= 0)) {
    refuse(`"${command.incarnation}" is not a valid incarnation`)
  }
  if (command.type === 'register' && command.features.length > META_LIMITS.featuresMax) {
    refuse(`${command.features.length} features exceed the limit of ${META_LIMITS.featuresMax}`)
  }
  if (command.type !== 'set') return
  const { changes } = command
  if (changes.length === 0 || changes.length > META_LIMITS.changesMax) {
    refuse(`a command must make 1 to ${META_LIMITS.changesMax} changes, not ${changes.length}`)
  }
  for (const { name, value, expected } of changes) {
    if (value !== null && value.length > META_LIMITS.valueBytesHardMax) {
      refuse(`the value of "${name}" has ${value.length} bytes, more than ${META_LIMITS.valueBytesHardMax}`)
    }
    if (expected !== null && !(Number.isSafeInteger(expected) && expected >= 0))
      refuse(`"${expected}" is not a valid version`)
  }
  const keys = new Set(changes.map(({ section, name }) => `${section}\0${name}`))
  if (keys.size < changes.length) refuse('the command changes a setting twice')
}

function namesOf(command: Exclude<MetaCommand, RecordCommand>): readonly string[] {
  switch (command.type) {
    case 'found':
      return [command.id, command.name, command.founder, ...command.services]
    case 'assign':
      return [command.service, command.store, ...(command.expected === null ? [] : [command.expected])]
    case 'created':
      return [command.service, command.store]
    case 'set':
      return command.changes.flatMap(({ section, name }) => [section, name])
    case 'register':
      return [command.host, ...command.features]
    default:
      return [command.host]
  }
}

function checkName(name: string): void {
  if (name === '' || name.includes('\0'))
    refuse(`"${name}" is not a valid name: it must not be empty or contain U+0000`)
  if (Buffer.byteLength(name) > META_LIMITS.nameBytesMax) {
    refuse(`a name has ${Buffer.byteLength(name)} bytes, more than ${META_LIMITS.nameBytesMax}`)
  }
}

function refuse(why: string): never {
  throw new BrokerError('INVALID_ARGUMENT', `Cannot change the cluster metadata: ${why}`)
}
