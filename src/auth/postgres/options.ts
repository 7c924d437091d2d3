import type { OptionTable, OptionValues } from '../../base/options/option.ts'
import { POSTGRES_OPTIONS, postgresProblems } from '../../postgres-client/postgres.ts'
import { AUTH_HTTP_OPTIONS } from '../http/options.ts'
import { PBKDF2_PATTERN } from '../password-formats.ts'
import { compileStatement } from './statement.ts'

const QUERY = { type: 'string', default: null, placeholders: true } as const
const REQUIRED = 'required with plugins.auth: postgres'

export const AUTH_POSTGRES_OPTIONS = {
  url: {
    type: 'string',
    default: null,
    absent: REQUIRED,
    sentence: 'Database URL: postgres://USER@HOST[:PORT]/DATABASE.',
  },
  ...POSTGRES_OPTIONS,
  loginQuery: {
    ...QUERY,
    absent: REQUIRED,
    sentence: "Query that returns a user's password_hash, and optionally its salt, is_superuser and tenant.",
  },
  superuserQuery: {
    ...QUERY,
    absent: "the login query's is_superuser applies",
    sentence: 'Query that returns true or a positive count for a user to whom the ACL does not apply.',
  },
  aclQuery: {
    ...QUERY,
    absent: 'a user may do everything in its tenant',
    sentence:
      "Query that returns a user's ACL entries (permission, action, topic, qos, retain), or only its allowed topics.",
  },
  noMatch: {
    type: 'choice',
    equalOn: ['mqtt'],
    default: 'deny',
    choices: ['deny', 'allow'],
    sentence: 'Decision for a topic that no row of the ACL query matches. Topics that begin with $ always need a row.',
  },
  saltPosition: {
    type: 'choice',
    default: null,
    choices: ['prefix', 'suffix', 'disable'],
    absent: 'required if a SHA-2 hash has a salt',
    sentence: 'Whether the salt column precedes or follows the password in a hexadecimal SHA-256 or SHA-512 hash.',
  },
  pbkdf2: {
    type: 'string',
    default: null,
    pattern: PBKDF2_PATTERN,
    allowed: 'sha1, sha256 or sha512, a colon and the iterations, such as sha256:4096',
    absent: 'hexadecimal hashes are SHA-256 or SHA-512',
    sentence: 'Digest and iterations of hexadecimal PBKDF2 hashes, such as sha256:4096.',
  },
  saltEncoding: {
    type: 'choice',
    default: 'base64',
    choices: ['base64', 'utf-8'],
    sentence: 'Encoding of the salt in the PBKDF2$ hashes of mosquitto-go-auth.',
  },
  connectionsMax: {
    type: 'integer',
    default: 8,
    min: 1,
    max: 1_000,
    unit: 'count',
    sentence: 'Maximum database connections of each node and each worker. One tenant may use seven eighths of them.',
  },
  whenDown: {
    ...AUTH_HTTP_OPTIONS.whenDown,
    sentence:
      "What to do while the database is down: 'refuse' logins as unavailable, or 'remember': reuse the last result of the same login and password.",
  },
  rememberSeconds: {
    ...AUTH_HTTP_OPTIONS.rememberSeconds,
    sentence: 'Maximum age of a login result that is reused while the database is down (whenDown: remember).',
  },
  rememberedMax: {
    ...AUTH_HTTP_OPTIONS.rememberedMax,
    sentence: 'Maximum cached login results (whenDown: remember). The least recently used one is evicted first.',
  },
} as const satisfies OptionTable

export type AuthPostgresOptions = OptionValues<typeof AUTH_POSTGRES_OPTIONS>

/** Validates the options without connecting. Returns one line per problem. */
export function checkPostgresOptions(options: AuthPostgresOptions): string[] {
  const { url, pbkdf2, saltPosition } = options
  const problems = url === null ? [] : postgresProblems({ ...options, url })
  const report = (key: string, problem: string): void => void problems.push({ key, problem })
  for (const key of ['url', 'loginQuery'] as const) if (options[key] === null) report(key, `is ${REQUIRED}`)
  for (const key of ['loginQuery', 'superuserQuery', 'aclQuery'] as const) {
    if (options[key] === null) continue
    const statement = compileStatement(options[key], 1)
    if (typeof statement === 'string') report(key, statement)
    else if (key === 'aclQuery') continue
    else if (statement.parameters.includes('access')) report(key, 'has $2, which only aclQuery binds')
    else if (statement.parameters.length === 0) report(key, `must select the user, by \${username}, \${clientid} or $1`)
  }
  if (pbkdf2 !== null && saltPosition !== null) report('saltPosition', 'applies to SHA-2 hashes, so not with pbkdf2')
  return problems.map(({ key, problem }) => `plugins.authPostgres.${key}: ${problem}`)
}
