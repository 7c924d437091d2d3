import type { OptionTable, OptionValues } from '../../base/options/option.ts'
import { type CommonOptions, type DefinitionProblem, OUT_RULE_OPTIONS, RULES_MAX, TLS_OPTIONS } from '../options.ts'
import { checkHeaders, checkUrl } from './target.ts'

/** The options of a connector of type `http`, in addition to the common ones. */
export const HTTP_OPTIONS = {
  url: {
    type: 'string',
    default: null,
    required: true,
    pattern: '^https?://.+$',
    allowed: 'an http or https URL',
    sentence: 'URL to which batches of messages are posted. Its path and query may have placeholders.',
  },
  headers: {
    type: 'list',
    secret: true,
    default: [],
    sentence: "Headers of every request, such as 'Authorization: Bearer ...'. Values may have placeholders.",
  },
  signingSecret: {
    type: 'secret',
    default: null,
    absent: 'requests are not signed',
    sentence: 'Key of the HMAC-SHA256 signature in the FlockMQ-Signature header.',
  },
  batch: {
    type: 'group',
    sentence:
      'Size limits of one HTTP request. Queued messages are sent immediately, without waiting for a batch to fill.',
    options: {
      messagesMax: {
        type: 'integer',
        default: 100,
        min: 1,
        max: 1_000,
        unit: 'count',
        sentence: 'Maximum messages in one request.',
      },
      bytesMax: {
        type: 'integer',
        default: 1024 * 1024,
        min: 1024,
        max: 16 * 1024 * 1024,
        unit: 'bytes',
        sentence: 'Maximum size of a request body. A larger message is sent alone.',
      },
    },
  },
  rejectStatuses: {
    type: 'list',
    default: ['400', '413', '414', '422', '431'],
    sentence: 'HTTP status codes that reject a message, which makes it a dead letter. Every other failure is retried.',
  },
  events: {
    type: 'group',
    sentence: 'Client events, such as connects and disconnects, to send to the HTTP endpoint.',
    options: { types: { type: 'list', default: [], sentence: 'Event types, such as client.*.' } },
  },
  out: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Mappings that select the MQTT messages to post to the HTTP endpoint.',
    entries: OUT_RULE_OPTIONS,
  },
  tls: { type: 'group', sentence: 'TLS settings for the connection to the HTTP endpoint.', options: TLS_OPTIONS },
} as const satisfies OptionTable

export type HttpDefinition = { type: 'http' } & CommonOptions & OptionValues<typeof HTTP_OPTIONS>

export function checkHttpDefinition(definition: HttpDefinition): DefinitionProblem[] {
  const { url, headers, rejectStatuses, out, events, tls } = definition
  const problems = [...checkUrl(url), ...checkHeaders(headers)]
  const report = (key: string, problem: string): void => void problems.push({ key, problem })
  if (out.length === 0 && events.types.length === 0)
    report('out', 'must have at least one mapping, unless events.types is set')
  if (rejectStatuses.some((status) => !/^[45]\d\d$/.test(status))) {
    report('rejectStatuses', 'must be a list of HTTP statuses from 400 to 599')
  }
  if ((tls.ca !== null || tls.cert !== null) && !url.startsWith('https:')) {
    report('url', 'must start with https:// if tls.ca or tls.cert is set')
  }
  return problems
}
