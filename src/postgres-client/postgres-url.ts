/** Parses PostgreSQL URLs, with the parameters of libpq, Prisma and JDBC that hosting providers put into them. No I/O. */

const URL_FORM = 'postgres://USER@HOST[:PORT]/DATABASE'
const ANY = null

/** The parameters that have an effect, or that request what the client does anyway, with their accepted values. */
const ACCEPTED: Readonly<Record<string, readonly string[] | typeof ANY>> = {
  sslmode: ['disable', 'prefer', 'require', 'verify-ca', 'verify-full'],
  ssl: ['true'],
  sslrootcert: ['system'],
  sslaccept: ['strict'],
  sslnegotiation: ['postgres'],
  sslsni: ['1'],
  gssencmode: ['disable', 'prefer'],
  channel_binding: ['disable', 'prefer', 'require'],
  options: ANY,
  application_name: ANY,
  client_encoding: ['UTF8', 'utf8', 'UTF-8', 'utf-8'],
  target_session_attrs: ['any', 'prefer-standby'],
  schema: ['public'],
}
/** JDBC's names for the accepted parameters. */
const ALIASES = new Map([
  ['ApplicationName', 'application_name'],
  ['channelBinding', 'channel_binding'],
  ['currentSchema', 'schema'],
  ['gssEncMode', 'gssencmode'],
])
/** The parameters that only tune the pool, timeouts or statement cache of another client. */
const IGNORED = new Set(
  `pgbouncer supa workaround uselibpqcompat connection_limit pool_timeout connect_timeout socket_timeout statement_cache_size
  keepalives keepalives_idle keepalives_interval keepalives_count tcp_user_timeout fallback_application_name
  connectTimeout loginTimeout socketTimeout tcpKeepAlive prepareThreshold reWriteBatchedInserts`.split(/\s+/),
)
const ADVICE: readonly (readonly [names: RegExp, advice: string])[] = [
  [/^(sslrootcert|sslcert|sslkey|sslidentity)$/, 'certificate files belong in tls.ca, tls.cert and tls.key'],
  [/^(sslaccept|sslfactory)$/, 'use sslmode and the tls options'],
  [/^password$/, 'use the option password'],
  [/^(user|host|hostaddr|port|dbname)$/, `use the form ${URL_FORM}`],
  [/^(schema|currentSchema|search_path)$/, 'write tables as SCHEMA.TABLE'],
]

export interface PostgresUrl {
  host: string
  port: number
  user: string
  password: string
  database: string
  /** The `sslmode` in effect, which other parameters may imply. Undefined for `prefer`, the default. */
  sslMode: string | undefined
  /** The names of the parameters, with libpq's in place of JDBC's. */
  parameters: string[]
  /** Whether `sslrootcert=system` is set. */
  usesSystemCas: boolean
  channelBinding: string
  /** Command-line options for the server process, such as `-c search_path=iot`. */
  options: string | undefined
  applicationName: string | undefined
}

/**
 * Returns the parts of the URL, or its problem. A problem quotes no more than a parameter's name: with an unescaped `/`
 * or `?`, any other part may be the password.
 */
export function parsePostgresUrl(text: string): PostgresUrl | string {
  const malformed = `must have the form ${URL_FORM}, with special characters percent-encoded`
  if (text.startsWith('jdbc:')) return `must not start with jdbc:; use the form ${URL_FORM}`
  if (!/^postgres(ql)?:\/\//.test(text) || !URL.canParse(text)) return malformed
  const { hostname, port, username, password, pathname, search, searchParams, hash } = new URL(text)
  if (hash !== '' || `${pathname}${search}`.includes('@')) return malformed
  if (!/^([\w.-]+|\[.+\])$/.test(hostname)) return `must name one host, as in ${URL_FORM}`
  if (port === '0') return 'must have a port from 1 to 65535'
  const parameters = new Map<string, string>()
  for (const [name, value] of searchParams) {
    // Released versions have accepted any value in a second `sslmode`.
    if (name === 'sslmode' && parameters.has(name)) continue
    const problem = parameterProblem(name, value)
    if (problem !== null) return problem
    const key = ALIASES.get(name) ?? name
    if (key !== 'channel_binding' || parameters.get(key) !== 'require') parameters.set(key, value)
  }
  if (username === '') return `must name a user, as in ${URL_FORM}`
  if (pathname.length <= 1) return `must name a database, as in ${URL_FORM}`
  // A NUL would end a field of the startup message and begin another.
  if (text.includes('%00')) return malformed
  let sslMode = safestMode(searchParams.getAll('sslmode'))
  const channelBinding = parameters.get('channel_binding') ?? 'disable'
  const usesSystemCas = parameters.has('sslrootcert')
  if (usesSystemCas || parameters.has('ssl') || channelBinding === 'require') {
    if (sslMode === 'disable') return 'has sslmode=disable, but ssl, sslrootcert or channel_binding=require needs TLS'
    sslMode ??= usesSystemCas ? 'verify-full' : 'require'
  }
  if (parameters.has('sslaccept')) sslMode ??= 'verify-full'
  try {
    return {
      host: hostname.replace(/^\[(.+)\]$/, '$1'),
      port: Number(port || 5432),
      user: decodeURIComponent(username),
      password: decodeURIComponent(password),
      database: decodeURIComponent(pathname.slice(1)),
      sslMode,
      parameters: [...parameters.keys()],
      usesSystemCas,
      channelBinding,
      options: parameters.get('options'),
      applicationName: parameters.get('application_name'),
    }
  } catch {
    return malformed
  }
}

/** Chooses among the values of a repeated `sslmode`. An unknown value may be a misspelled demand for TLS. */
function safestMode(modes: readonly string[]): string | undefined {
  if (modes.includes('verify-full')) return 'verify-full'
  const demand = modes.find((mode) => !['disable', 'allow', 'prefer', ''].includes(mode))
  if (demand === undefined) return modes[0] === 'prefer' ? undefined : modes[0]
  return demand === 'verify-ca' ? demand : 'require'
}

function parameterProblem(name: string, value: string): string | null {
  if (IGNORED.has(name)) return null
  const key = ALIASES.get(name) ?? name
  const advice = ADVICE.find(([names]) => names.test(name))?.[1]
  if (Object.hasOwn(ACCEPTED, key)) {
    const values = ACCEPTED[key]
    if (!values || values.includes(value)) return null
    const choices = values.length === 1 ? `may have only ${name}=${values[0]}` : null
    return `${choices ?? `must have one of these as ${name}: ${values.join(', ')}`}${advice ? `; ${advice}` : ''}`
  }
  // A name without a value may be the rest of a password that has an unescaped `&`.
  if (value === '' || !/^[\w.-]{1,40}$/.test(name)) return 'has a parameter that is not of the form NAME=VALUE'
  return `has the parameter ${name}, which is not supported; ${advice ?? 'remove it'}`
}
