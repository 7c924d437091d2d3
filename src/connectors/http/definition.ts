import type { OptionTable, OptionValues } from '../../base/option.ts'
import { type CommonOptions, type DefinitionProblem, OUT_RULE_OPTIONS, RULES_MAX, TLS_OPTIONS } from '../options.ts'

/** The options of a connector of type `http`, in addition to the common ones. */
export const HTTP_OPTIONS = {
  url: {
    type: 'string',
    default: null,
    required: true,
    pattern: '^https?://.+$',
    allowed: 'an http or https URL',
    sentence: 'URL to which batches of messages are posted.',
  },
  headers: {
    type: 'list',
    secret: true,
    default: [],
    sentence: "Headers of every request, such as 'Authorization: Bearer ...'.",
  },
  out: { type: 'records', entryName: 'rule', max: RULES_MAX, sentence: 'Messages to post.', entries: OUT_RULE_OPTIONS },
  tls: { type: 'group', sentence: 'TLS towards the other side.', options: TLS_OPTIONS },
} as const satisfies OptionTable

export type HttpDefinition = { type: 'http' } & CommonOptions & OptionValues<typeof HTTP_OPTIONS>

/** Checks the rules that involve several options. Each option on its own is already valid. */
export function checkHttpDefinition({ tls }: HttpDefinition): DefinitionProblem[] {
  return (tls.cert === null) === (tls.key === null)
    ? []
    : [{ key: 'tls.key', problem: 'must be set together with tls.cert' }]
}
