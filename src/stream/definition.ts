/** Parses and validates stream definitions, for the configuration file, the API and backups. */

import { BrokerError } from '../base/errors.ts'
import type { MapOption, OptionTable, OptionValues } from '../base/options/option.ts'
import { invalidOptions, type OptionProblem, quoted, readOptions } from '../base/options/option-mapping.ts'
import { isTenantName, type TenantId } from '../domain/ids.ts'
import { NO_SIZE_LIMIT } from '../domain/stream-size-limit.ts'
import { filterProblem } from '../domain/topic.ts'
import type { StreamDefinition } from './contract.ts'

/** The limits on the streams of one configuration file. */
export const STREAMS_MAX = 1_000
export const STREAMS_PER_TENANT_MAX = 100
export const STREAM_FILTERS_MAX = 32
/** Maximum size of a stream's filters as JSON. Every node keeps all definitions in memory, in the cluster metadata. */
export const STREAM_FILTER_BYTES_MAX = 8 * 1024
export const STREAM_NAME_RULE = '1 to 64 letters, digits, _, - and ., and not only dots'

export const STREAM_OPTIONS = {
  tenant: { type: 'string', default: 'default', sentence: 'Tenant whose messages the stream records.' },
  filters: {
    type: 'list',
    default: [],
    required: true,
    sentence: `Topic filters of the messages to record, at most ${STREAM_FILTERS_MAX}. A message that matches several is recorded once.`,
  },
  retentionMs: {
    type: 'integer',
    default: 7 * 86_400_000,
    min: 1_000,
    max: 36_500 * 86_400_000,
    unit: 'ms',
    retains: true,
    sentence: 'Age at which a recorded message is deleted.',
  },
  retentionBytes: {
    type: 'integer',
    default: null,
    absent: 'no limit',
    min: 1024,
    max: NO_SIZE_LIMIT,
    unit: 'bytes',
    retains: true,
    sentence:
      'Size, before replication, above which the oldest messages are deleted. Each partition gets an equal share.',
  },
  partitions: {
    type: 'integer',
    default: 1,
    min: 1,
    max: 64,
    unit: 'count',
    sentence:
      'Number of ordered logs, which can be on different nodes. Messages of one topic always use the same partition. The number cannot be changed later.',
  },
} as const satisfies OptionTable

/** The `streams` section of the configuration. */
export const STREAMS_OPTION = {
  type: 'map',
  entryName: 'stream',
  sentence:
    'Stored histories of messages, each with a name of your choice. They are stored in the cluster at start-up. Removing one from the file deletes no data.',
  default: {},
  entries: STREAM_OPTIONS,
} as const satisfies MapOption

export type StreamOptions = OptionValues<typeof STREAM_OPTIONS>

export function isStreamName(name: string): boolean {
  return /^[\w.-]{1,64}$/.test(name) && !/^\.+$/.test(name)
}

/** Throws INVALID_ARGUMENT unless `name` can be the name of a stream. */
export function validateStreamName(name: string): void {
  if (isStreamName(name)) return
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `${quoted(name)} is not a valid stream name: it must be ${STREAM_NAME_RULE}`,
  )
}

/**
 * Validates a stream's options. Durations and sizes may have units, as in `7d` and `10Gi`. Throws INVALID_ARGUMENT with
 * the key and cause of each problem.
 * @param previous the definition that is being changed. Omitted options are taken from it, instead of the defaults.
 */
export function parseStreamDefinition(
  tenant: TenantId,
  name: string,
  input: unknown,
  previous?: StreamDefinition,
): StreamDefinition {
  validateStreamName(name)
  const options = readOptions('stream', STREAM_OPTIONS, input, { ...previous, tenant })
  const problems = checkStreamOptions(options)
  if (problems.length === 0 && options.tenant !== tenant)
    problems.push({ key: 'tenant', problem: `is "${options.tenant}", but the request is for tenant "${tenant}"` })
  if (problems.length > 0) throw invalidStream(problems)
  return streamDefinition(name, options)
}

/** Validates a complete definition, such as one from a backup, and returns a copy without any other fields. */
export function checkedStreamDefinition(definition: StreamDefinition): StreamDefinition {
  const { tenant, name, filters, retentionMs, retentionBytes, partitions } = definition
  return parseStreamDefinition(tenant, name, { filters, retentionMs, retentionBytes, partitions })
}

/** Builds a definition from valid options. Repeated filters are dropped. */
export function streamDefinition(name: string, options: StreamOptions): StreamDefinition {
  const { tenant, filters, retentionMs, partitions } = options
  const retentionBytes = options.retentionBytes ?? NO_SIZE_LIMIT
  return { tenant: tenant as TenantId, name, filters: [...new Set(filters)], retentionMs, retentionBytes, partitions }
}

/** Checks the rules that the option table cannot express. Each option must already have its declared type. */
export function checkStreamOptions({ tenant, filters }: StreamOptions): OptionProblem[] {
  const problems: OptionProblem[] = []
  if (!isTenantName(tenant)) problems.push({ key: 'tenant', problem: 'must be 1 to 64 letters, digits and _ . : @ -' })
  const problem = sizeProblem(filters)
  if (problem !== null) return [...problems, { key: 'filters', problem }]
  for (const filter of filters) {
    const problem = filterProblem(filter, 'give each filter of a list separately')
    if (problem !== null) problems.push({ key: 'filters', problem: `${quoted(filter)} ${problem}` })
  }
  return problems
}

export function invalidStream(problems: readonly OptionProblem[]): BrokerError {
  return invalidOptions('stream', problems)
}

function sizeProblem(filters: readonly string[]): string | null {
  if (filters.length === 0) return 'is required: give at least one topic filter, such as sensors/#'
  if (filters.length > STREAM_FILTERS_MAX) return `must have at most ${STREAM_FILTERS_MAX} items, not ${filters.length}`
  const bytes = Buffer.byteLength(JSON.stringify(filters))
  return bytes > STREAM_FILTER_BYTES_MAX ? `must have at most ${STREAM_FILTER_BYTES_MAX} bytes, not ${bytes}` : null
}
