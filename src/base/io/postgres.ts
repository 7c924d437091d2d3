/**
 * Connections to PostgreSQL. They depend only on the options given here: the `PG*` environment variables and `~/.pgpass`,
 * which `pg` would otherwise read, have no effect. No error message contains the URL or the password.
 */
import { connect } from 'node:net'
import { type ConnectionOptions, checkServerIdentity } from 'node:tls'
import type { Client, ClientConfig } from 'pg'
import { BrokerError, errorMessage } from '../errors.ts'
import type { OptionTable, OptionValues } from '../option.ts'
import { loadTls, TLS_OPTIONS } from './client-tls.ts'
import type { HttpEnvironment } from './http-environment.ts'
import { pg } from './libraries.ts'
import { guardPostgres } from './postgres-wire.ts'

const URL_FORM = 'postgres://USER@HOST[:PORT]/DATABASE'
const SSL_MODES = ['disable', 'require', 'verify-ca', 'verify-full']
const KEEP_ALIVE_MS = 30_000
const CANCEL_REQUEST_CODE = 80_877_102
const CANCEL_TIMEOUT_MS = 1_000

/** The options that accompany a PostgreSQL URL. */
export const POSTGRES_OPTIONS = {
  password: {
    type: 'secret',
    default: null,
    absent: 'the password in the URL, if any',
    sentence: 'Password of the database user.',
  },
  tls: {
    type: 'group',
    sentence: 'TLS settings for PostgreSQL. TLS is used if the URL has ?sslmode=require, or if one of these is set.',
    options: TLS_OPTIONS,
  },
} as const satisfies OptionTable

export type PostgresOptions = OptionValues<typeof POSTGRES_OPTIONS> & { url: string }

interface PostgresUrl {
  host: string
  port: number
  user: string
  password: string
  database: string
  sslMode: string | null
  applicationName: string | null
}

/** Validates the options without I/O, and without loading `pg`. Each problem continues a sentence that begins with its key. */
export function postgresProblems({ url, tls }: PostgresOptions): { key: string; problem: string }[] {
  const parsed = parseUrl(url)
  if (typeof parsed === 'string') return [{ key: 'url', problem: parsed }]
  if (parsed.sslMode === 'disable' && asksForTls(tls)) {
    return [{ key: 'url', problem: 'has sslmode=disable, but tls options are set' }]
  }
  if (tls.cert !== null && tls.key === null) return [{ key: 'tls.key', problem: 'must be set together with tls.cert' }]
  if (tls.key !== null && tls.cert === null) return [{ key: 'tls.cert', problem: 'must be set together with tls.key' }]
  return []
}

export interface PostgresContext {
  /** The limit for the TCP, TLS and authentication handshakes together. */
  connectTimeoutMs: number
  /** The name in `pg_stat_activity`, unless the URL has an `application_name`. */
  applicationName: string
  /** Selects the system's CA certificates. */
  environment?: HttpEnvironment | undefined
}

/**
 * Opens a connection. Rejects with CONFIG_INVALID for invalid options, and otherwise with UNAVAILABLE, whose `cause` has the
 * SQLSTATE as its `code` if the server refused. A later loss of the connection rejects its queries and emits `end`.
 */
export async function connectPostgres(options: PostgresOptions, context: PostgresContext): Promise<Client> {
  const settings = await settingsOf(options, context)
  const client = new (pg().Client)(settings)
  // No setting can switch off PGOPTIONS and PGREPLICATION, because `pg` treats an empty one as absent.
  Object.assign(Reflect.get(client, 'connectionParameters'), { options: undefined, replication: undefined })
  // Without a listener, the loss of an idle connection would end the process.
  client.on('error', () => {})
  guardPostgres(client)
  try {
    await client.connect()
    return client
  } catch (cause) {
    destroyPostgres(client)
    const message = `Cannot connect to PostgreSQL at ${settings.host}:${settings.port}: ${describeFailure(cause, context)}`
    throw new BrokerError('UNAVAILABLE', message, { cause })
  }
}

/** Closes a connection immediately and rejects its queries. `client.end()` would wait for a server that may never respond. */
export function destroyPostgres(client: Client): void {
  void client.end()
  client.connection.stream.destroy()
}

/**
 * Cancels the connection's query, and then closes it. Closing alone would leave a backend that waits for a lock running.
 * The connection stays open until the CancelRequest is handled, because PgBouncer forwards it only for a connected client.
 */
export function cancelPostgres(client: Client): void {
  const request = Buffer.alloc(16)
  const fields = [16, CANCEL_REQUEST_CODE, Reflect.get(client, 'processID'), Reflect.get(client, 'secretKey')]
  for (const [index, value] of fields.entries()) request.writeInt32BE(value ?? 0, 4 * index)
  const socket = connect({ host: client.host, port: client.port, timeout: CANCEL_TIMEOUT_MS })
  socket.on('error', () => {}).on('timeout', () => socket.destroy())
  // A server sends no response. One that did could keep the socket from ever timing out.
  socket.on('close', () => destroyPostgres(client)).on('data', () => socket.destroy())
  socket.write(request)
}

async function settingsOf(options: PostgresOptions, context: PostgresContext): Promise<ClientConfig> {
  const [invalid] = postgresProblems(options)
  if (invalid) throw new BrokerError('CONFIG_INVALID', `The PostgreSQL option ${invalid.key} ${invalid.problem}`)
  const { host, port, user, database, sslMode, applicationName, ...url } = parseUrl(options.url) as PostgresUrl
  const password = options.password || url.password
  let ssl: ConnectionOptions | false = false
  if (sslMode === null ? asksForTls(options.tls) : sslMode !== 'disable') {
    const tls = await loadTls(options.tls, context.environment)
    // `pg` replaces `servername` with the host, so the expected name is checked here.
    const name = tls.servername ?? host
    ssl = {
      ...tls,
      checkServerIdentity: (_host, peer) => (sslMode === 'verify-ca' ? undefined : checkServerIdentity(name, peer)),
    }
  }
  const settings = {
    host,
    port,
    user,
    database,
    // `pg` calls this only if the server asks for a password, and then does not look for one elsewhere.
    password: (): string => {
      if (password === '') throw new Error('the server requires a password, but none is configured')
      return password
    },
    ssl,
    sslnegotiation: 'postgres' as const,
    client_encoding: 'utf8',
    application_name: applicationName || context.applicationName,
    connectionTimeoutMillis: context.connectTimeoutMs,
    keepAlive: true,
    keepAliveInitialDelayMillis: KEEP_ALIVE_MS,
  }
  return settings
}

function asksForTls({ ca, cert, serverName, verify }: PostgresOptions['tls']): boolean {
  return ca !== null || cert !== null || serverName !== null || !verify
}

/** Returns the parts of the URL, or its problem. A problem quotes nothing: with an unescaped `/` or `?`, any part may be the password. */
function parseUrl(text: string): PostgresUrl | string {
  const malformed = `must have the form ${URL_FORM}, with special characters percent-encoded`
  if (!/^postgres(ql)?:\/\//.test(text) || !URL.canParse(text)) return malformed
  const { hostname, port, username, password, pathname, search, searchParams, hash } = new URL(text)
  if (hash !== '' || `${pathname}${search}`.includes('@')) return malformed
  if (!/^([\w.-]+|\[.+\])$/.test(hostname)) return `must name one host, as in ${URL_FORM}`
  if (port === '0') return 'must have a port from 1 to 65535'
  if (username === '') return `must name a user, as in ${URL_FORM}`
  if (pathname.length <= 1) return `must name a database, as in ${URL_FORM}`
  if ([...searchParams.keys()].some((name) => name !== 'sslmode' && name !== 'application_name')) {
    return 'may have only the parameters sslmode and application_name; certificates belong in the tls options'
  }
  const sslMode = searchParams.get('sslmode')
  if (sslMode !== null && !SSL_MODES.includes(sslMode))
    return `must have one of these as sslmode: ${SSL_MODES.join(', ')}`
  // A NUL would end a field of the startup message and begin another.
  if (text.includes('%00')) return malformed
  try {
    return {
      host: hostname.replace(/^\[(.+)\]$/, '$1'),
      port: Number(port || 5432),
      user: decodeURIComponent(username),
      password: decodeURIComponent(password),
      database: decodeURIComponent(pathname.slice(1)),
      sslMode,
      applicationName: searchParams.get('application_name'),
    }
  } catch {
    return malformed
  }
}

function describeFailure(error: unknown, { connectTimeoutMs }: PostgresContext): string {
  // A host with several addresses fails with an AggregateError, which has no message.
  const message = errorMessage(error instanceof AggregateError ? error.errors[0] : error)
  if (message === 'timeout expired') return `no response within ${connectTimeoutMs} ms`
  if (/self.signed|unable to (verify|get)/.test(message)) return `${message}; set tls.ca to the server's CA certificate`
  if (/no encryption|SSL (off|required)/.test(message)) return `${message}; for TLS, add ?sslmode=require to the URL`
  return message
}
