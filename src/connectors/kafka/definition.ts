import type { OptionTable, OptionValues } from '../../base/option.ts'
import { type CommonOptions, type DefinitionProblem, OUT_RULE_OPTIONS, RULES_MAX, TLS_OPTIONS } from '../options.ts'

/** The options of a connector of type `kafka`, in addition to the common ones. */
export const KAFKA_OPTIONS = {
  brokers: { type: 'list', default: [], required: true, sentence: 'Bootstrap brokers, as host:port.' },
  out: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Messages to send to Kafka.',
    entries: {
      ...OUT_RULE_OPTIONS,
      topic: { type: 'string', default: null, required: true, sentence: 'Kafka topic.' },
    },
  },
  events: {
    type: 'group',
    sentence: 'Client events to send to Kafka.',
    options: {
      types: { type: 'list', default: [], sentence: 'Event types, such as client.*.' },
      topic: { type: 'string', default: null, absent: 'required with types', sentence: 'Kafka topic of the events.' },
    },
  },
  tls: { type: 'group', sentence: 'TLS towards the other side.', options: TLS_OPTIONS },
} as const satisfies OptionTable

export type KafkaDefinition = { type: 'kafka' } & CommonOptions & OptionValues<typeof KAFKA_OPTIONS>

/** Checks the rules that involve several options. Each option on its own is already valid. */
export function checkKafkaDefinition({ tls }: KafkaDefinition): DefinitionProblem[] {
  return (tls.cert === null) === (tls.key === null)
    ? []
    : [{ key: 'tls.key', problem: 'must be set together with tls.cert' }]
}
