export type { MetadataRanges, StreamCatalog } from './catalog/index.ts'
export type { StreamMeter } from './catalog/meter.ts'
export type { StreamRecorder } from './catalog/recorder.ts'
export { STREAM_KIND, STREAMS_SECTION } from './catalog/records.ts'
export type * from './contract.ts'
export {
  checkedStreamDefinition,
  checkStreamOptions,
  isStreamName,
  parseStreamDefinition,
  STREAM_NAME_RULE,
  STREAMS_MAX,
  STREAMS_OPTION,
  STREAMS_PER_TENANT_MAX,
} from './definition.ts'
export { CsvDialect, type CsvOptions, FieldsCsv } from './fields/csv.ts'
export { parseEvery } from './fields/intervals.ts'
export { type Field, isReservedName, parseFields } from './fields/names.ts'
export type { FieldRow, FieldTotals, Gap, IntervalRow, ValueRow } from './fields/rows.ts'
export type { StreamNode } from './node.ts'
export { QUERY_LIMIT_MAX, queryStream } from './query.ts'
export type { StreamReaders } from './read/readers.ts'
export { offsetsBetween, partitionsFor } from './span.ts'
export { stampOf } from './stamp.ts'
export {
  fixedTimeOf,
  PREFIX_OPTION,
  parseCivilTime,
  parseStreamFilter,
  parseStreamOffset,
  parseStreamStart,
  STREAM_PREFIX,
  startWarning,
  topicPrefixOf,
} from './start.ts'
export { STREAM_RECOVERY } from './store/coprocessor.ts'
