import type { OptionTable, OptionValues } from '../../base/option.ts'

const URL_PATTERN = { pattern: '^https?://.+$', allowed: 'an http or https URL' } as const

export const AUTH_HTTP_OPTIONS = {
  url: {
    ...{ type: 'string', default: null, absent: 'nobody can log in' },
    ...URL_PATTERN,
    sentence: 'Asked once for each CONNECT, by POST with JSON: who is it, and what may it do?',
  },
  checkUrl: {
    ...{ type: 'string', default: null, absent: 'the answer to the CONNECT says all' },
    ...URL_PATTERN,
    sentence: 'Asked for each topic and filter of clients whose answer held no permissions.',
  },
  headers: {
    type: 'list',
    secret: true,
    default: [],
    sentence: "Headers of every call, such as 'Authorization: Bearer ...'.",
  },
  callsMax: {
    type: 'integer',
    default: 50,
    min: 1,
    max: 10_000,
    unit: 'count',
    sentence: 'Calls at a time to each URL; the others wait, within plugins.deadlineMs.',
  },
  allowedSeconds: {
    type: 'integer',
    default: 60,
    min: 2,
    max: 86_400,
    unit: 'seconds',
    sentence: 'How long a check that allowed something holds; what is withdrawn ends within this time.',
  },
  deniedSeconds: {
    type: 'integer',
    default: 5,
    min: 1,
    max: 86_400,
    unit: 'seconds',
    sentence: 'How long a check that denied something holds.',
  },
  rememberedMax: {
    type: 'integer',
    default: 100_000,
    min: 100,
    max: 10_000_000,
    unit: 'count',
    sentence: 'Answers that are remembered, of clients and of checks; the least recently used one is forgotten first.',
  },
  whenDown: {
    type: 'choice',
    default: 'refuse',
    choices: ['refuse', 'remember'],
    sentence:
      "Without an answer 'refuse' refuses; 'remember' takes the last one to the same question, for one with the same password.",
  },
  rememberSeconds: {
    type: 'integer',
    default: 86_400,
    min: 1,
    max: 2_592_000,
    unit: 'seconds',
    sentence: "How old such an answer may be with 'remember'.",
  },
} as const satisfies OptionTable

export type AuthHttpOptions = OptionValues<typeof AUTH_HTTP_OPTIONS>
