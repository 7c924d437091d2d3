import type { OptionTable, OptionValues } from '../../base/options/option.ts'

const URL_PATTERN = { pattern: '^https?://.+$', allowed: 'an http or https URL' } as const

export const AUTH_HTTP_OPTIONS = {
  url: {
    type: 'string',
    default: null,
    absent: 'required with plugins.auth: http',
    ...URL_PATTERN,
    sentence:
      'Authentication webhook URL. It gets a JSON POST for each CONNECT, and returns the identity and permissions.',
  },
  checkUrl: {
    type: 'string',
    equalOn: ['mqtt'],
    default: null,
    absent: "the authentication webhook's response must contain the permissions",
    ...URL_PATTERN,
    sentence:
      "Authorization webhook URL. It is called for each topic and filter if the authentication webhook's response had no permissions.",
  },
  headers: {
    type: 'list',
    secret: true,
    default: [],
    sentence: "Headers sent with every request, such as 'Authorization: Bearer ...'.",
  },
  callsMax: {
    type: 'integer',
    default: 50,
    min: 1,
    max: 10_000,
    unit: 'count',
    sentence:
      'Maximum concurrent requests to each auth webhook URL. One tenant may use seven eighths of them. Further requests wait, for at most plugins.deadlineMs.',
  },
  allowedSeconds: {
    type: 'integer',
    default: 60,
    min: 2,
    max: 86_400,
    unit: 'seconds',
    sentence:
      'How long an allow decision from the authorization webhook (checkUrl) is cached. A revoked permission takes effect within this time.',
  },
  deniedSeconds: {
    type: 'integer',
    default: 5,
    min: 1,
    max: 86_400,
    unit: 'seconds',
    sentence: 'How long a deny decision from the authorization webhook (checkUrl) is cached.',
  },
  rememberedMax: {
    type: 'integer',
    default: 100_000,
    min: 100,
    max: 10_000_000,
    unit: 'count',
    sentence: 'Maximum entries in each cache of webhook responses. The least recently used entry is evicted first.',
  },
  whenDown: {
    type: 'choice',
    equalOn: ['mqtt'],
    default: 'refuse',
    choices: ['refuse', 'remember'],
    sentence:
      "What to do while the auth webhook is down: 'refuse' the client's request, or 'remember': reuse the last response to the same request and password.",
  },
  rememberSeconds: {
    type: 'integer',
    default: 86_400,
    min: 1,
    max: 2_592_000,
    unit: 'seconds',
    sentence: 'Maximum age of a cached webhook response that is reused while the webhook is down (whenDown: remember).',
  },
} as const satisfies OptionTable

export type AuthHttpOptions = OptionValues<typeof AUTH_HTTP_OPTIONS>
