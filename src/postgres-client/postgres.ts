/**
 * Connections to PostgreSQL. They depend only on the options given here: the `PG*` environment variables and `~/.pgpass`,
 * which `pg` would otherwise read, have no effect. No error message contains the URL or the password.
 */
import { connect, type Socket } from 'node:net'
import { type ConnectionOptions, checkServerIdentity } from 'node:tls'
import type { Client, ClientConfig } from 'pg'
import { BrokerError, errorMessage } from '../base/errors.ts'
import { pg } from '../base/io/libraries.ts'
import { loadTls, TLS_OPTIONS } from '../base/net/client-tls.ts'
import { dial } from '../base/net/dial.ts'
import type { HttpEnvironment } from '../base/net/http-client.ts'
import type { OptionTable, OptionValues } from '../base/options/option.ts'
import { type PostgresUrl, parsePostgresUrl } from './postgres-url.ts'
import { guardPostgres } from './postgres-wire.ts'

const KEEP_ALIVE_MS = 30_000
const CANCEL_REQUEST_CODE = 80_877_102
const CANCEL_TIMEOUT_MS = 1_000
/** The SQLSTATE of a login that pg_hba.conf refuses. */
const INVALID_AUTHORIZATION = '28000'
/** The message of `pg` when a connection attempt has timed out. */
const TIMED_OUT = 'timeout expired'

/** The IP address of each client's server. A host name may stand for several servers. */
const serverAddresses = new WeakMap<Client, string | undefined>()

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
    sentence:
      'TLS settings for PostgreSQL. TLS is required if the URL has ?sslmode=require, or if one of these is set. Otherwise it is used, unverified, if the server offers it.',
    options: TLS_OPTIONS,
  },
} as const satisfies OptionTable

export type PostgresOptions = OptionValues<typeof POSTGRES_OPTIONS> & { url: string }

/** Validates the options without I/O, and without loading `pg`. Each problem continues a sentence that begins with its key. */
export function postgresProblems({ url, tls }: PostgresOptions): { key: string; problem: string }[] {
  const parsed = parsePostgresUrl(url)
  if (typeof parsed === 'string') return [{ key: 'url', problem: parsed }]
  if (parsed.sslMode === 'disable' && asksForTls(tls)) {
    return [{ key: 'url', problem: 'has sslmode=disable, but tls options are set' }]
  }
  if (tls.cert !== null && tls.key === null) return [{ key: 'tls.key', problem: 'must be set together with tls.cert' }]
  if (tls.key !== null && tls.cert === null) return [{ key: 'tls.cert', problem: 'must be set together with tls.key' }]
  return []
}

/**
 * Says why valid options would verify less than their `sslmode` promises, or returns null. The text continues a sentence
 * about the URL. Such options refuse every connection. They are not invalid, because released versions have accepted and
 * stored them, and a node must still start.
 */
function sslModeConflict({ url, tls }: Omit<PostgresOptions, 'password'>): string | null {
  const parsed = parsePostgresUrl(url)
  if (typeof parsed === 'string') return null
  const { sslMode: mode, usesSystemCas, parameters } = parsed
  if (parameters.includes('sslaccept') && (mode === 'disable' || !tls.verify))
    return 'has sslaccept=strict, which excludes sslmode=disable and tls.verify: false'
  if (usesSystemCas && (mode === 'verify-ca' || tls.ca !== null || !tls.verify))
    return 'has sslrootcert=system, which excludes sslmode=verify-ca, tls.ca and tls.verify: false'
  if (mode?.startsWith('verify-') && !tls.verify)
    return `has sslmode=${mode}, but tls.verify is false; remove tls.verify, or use sslmode=require`
  return null
}

/** Says where a valid URL does not do what it seems to. Each text continues a sentence about the URL. */
export function postgresWarnings(options: Omit<PostgresOptions, 'password'>): string[] {
  const url = parsePostgresUrl(options.url)
  if (typeof url === 'string') return []
  const conflict = sslModeConflict(options)
  if (conflict !== null) return [`${conflict}. Until then, every connection to the database is refused`]
  const isOptional = sslPolicyOf(options) === 'prefer'
  return url.parameters.flatMap((name) => {
    if (name === 'sslmode' && url.sslMode === 'verify-ca' && options.tls.ca === null)
      return 'has sslmode=verify-ca without tls.ca, so the host name is verified too; set tls.ca to skip that'
    if (isOptional && name !== 'sslmode' && /ssl|gssenc|channel_binding|libpq/.test(name))
      return `has ${name}, but does not require TLS; add sslmode=require, or sslmode=disable to do without`
    if (name === 'schema')
      return "has schema, which has no effect: the user's search_path applies, unless a table is written as SCHEMA.TABLE"
    return /timeout/i.test(name) ? `has ${name}, which has no effect: timeouts are options of the broker` : []
  })
}

/** Returns whether connections use TLS, or null for an invalid URL. As in libpq, the default is `prefer`. */
export function sslPolicyOf({ url, tls }: Omit<PostgresOptions, 'password'>): 'disable' | 'prefer' | 'require' | null {
  const parsed = parsePostgresUrl(url)
  if (typeof parsed === 'string') return null
  if (parsed.sslMode === undefined) return asksForTls(tls) ? 'require' : 'prefer'
  return parsed.sslMode === 'disable' ? 'disable' : 'require'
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
  const url = parsePostgresUrl(options.url) as PostgresUrl
  const deadlineMs = performance.now() + context.connectTimeoutMs
  const first = createClient(settings, url)
  const isTlsRefusal = watchTlsRefusal(first)
  try {
    return await logIn(first, url).catch((error: unknown) => {
      if (sslPolicyOf(options) !== 'prefer' || !isTlsRefusal(error)) throw error
      const leftMs = Math.max(1, Math.ceil(deadlineMs - performance.now()))
      const plain = { ...settings, ssl: false, enableChannelBinding: false, connectionTimeoutMillis: leftMs }
      return logIn(createClient(plain, url), url)
    })
  } catch (cause) {
    const message = `Cannot connect to PostgreSQL at ${settings.host}:${settings.port}: ${describeFailure(cause, context)}`
    throw new BrokerError('UNAVAILABLE', message, { cause })
  }
}

/**
 * Returns a function that reports whether plain text may succeed where this connection has failed: the server has no
 * TLS, its handshake failed, or pg_hba.conf has no rule for TLS. A wrong password is never repeated in plain text.
 */
function watchTlsRefusal(client: Client): (error: unknown) => boolean {
  const { connection } = client
  let stage: 'tcp' | 'tls' | 'startup' | 'password' = 'tcp'
  const enter = (next: typeof stage) => () => void (stage = next)
  connection.once('connect', enter('tls'))
  connection.once('sslconnect', () => connection.stream.once('secureConnect', enter('startup')))
  for (const method of ['CleartextPassword', 'MD5Password', 'SASL'])
    connection.once(`authentication${method}`, enter('password'))
  return (error) => {
    const { code, message } = error as NodeJS.ErrnoException
    return stage === 'tls' ? message !== TIMED_OUT : stage === 'startup' && code === INVALID_AUTHORIZATION
  }
}

function createClient(settings: ClientConfig, url: PostgresUrl): Client {
  const client = new (pg().Client)(settings)
  // No setting can switch off PGOPTIONS and PGREPLICATION, because `pg` treats an empty one as absent.
  Object.assign(Reflect.get(client, 'connectionParameters'), { options: url.options, replication: undefined })
  // Without a listener, the loss of an idle connection would end the process.
  client.on('error', () => {})
  guardPostgres(client)
  useDialler(client)
  return client
}

/** Makes the client connect with {@link dial}. Until that has succeeded, the socket of `pg` stands for the attempts. */
function useDialler(client: Client): void {
  const connection = client.connection as Client['connection'] & { connect(port: number, host: string): void }
  const start = connection.connect.bind(connection)
  connection.connect = (port, host) => {
    const ended = new AbortController()
    const unused = connection.stream.on('error', (error) => connection.emit('error', error))
    unused.once('close', () => ended.abort())
    const adopt = (socket: Socket): void => {
      if (unused.destroyed) return void socket.destroy()
      serverAddresses.set(client, socket.remoteAddress)
      // `pg` expects a socket that it has yet to connect.
      Object.assign(connection, { stream: Object.assign(socket, { connect: () => socket }) })
      start(port, host)
      socket.emit('connect')
    }
    dial({ host, port }, ended.signal).then(adopt, (error) => unused.destroy(error))
  }
}

async function logIn(client: Client, url: PostgresUrl): Promise<Client> {
  try {
    await (url.channelBinding === 'require' ? connectWithChannelBinding(client) : client.connect())
    return client
  } catch (error) {
    destroyPostgres(client)
    throw error
  }
}

/** Connects only with SCRAM-SHA-256-PLUS. `pg` merely prefers it, and would send the password to a server that asks for it. */
async function connectWithChannelBinding(client: Client): Promise<void> {
  const { connection } = client
  const refusal = new Error('the URL has channel_binding=require, but the server does not use SCRAM-SHA-256-PLUS')
  let isOffered = false
  let isBound = false
  // These listeners run before those of `pg`, which `connect` adds.
  const refuse = (): void => void connection.stream.destroy(refusal)
  connection.on('authenticationCleartextPassword', refuse).on('authenticationMD5Password', refuse)
  connection.on('authenticationSASL', ({ mechanisms }: { mechanisms: string[] }) => {
    isOffered = mechanisms.includes('SCRAM-SHA-256-PLUS')
    if (!isOffered) refuse()
  })
  // `pg` fails the connection if this message has a wrong signature.
  connection.on('authenticationSASLFinal', () => {
    isBound = isOffered
  })
  await client.connect()
  if (!isBound) throw refusal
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
  const socket = connect({
    host: serverAddresses.get(client) ?? client.host,
    port: client.port,
    timeout: CANCEL_TIMEOUT_MS,
  })
  socket.on('error', () => {}).on('timeout', () => socket.destroy())
  // A server sends no response. One that did could keep the socket from ever timing out.
  socket.on('close', () => destroyPostgres(client)).on('data', () => socket.destroy())
  socket.write(request)
}

async function settingsOf(options: PostgresOptions, context: PostgresContext): Promise<ClientConfig> {
  const [invalid] = postgresProblems(options)
  if (invalid) throw new BrokerError('CONFIG_INVALID', `The PostgreSQL option ${invalid.key} ${invalid.problem}`)
  const conflict = sslModeConflict(options)
  if (conflict !== null) throw new BrokerError('CONFIG_INVALID', `The PostgreSQL option url ${conflict}`)
  const url = parsePostgresUrl(options.url) as PostgresUrl
  const { host, port, user, database, applicationName, sslMode } = url
  const password = options.password || url.password
  let ssl: ConnectionOptions | false = false
  const policy = sslPolicyOf(options)
  if (policy === 'prefer') ssl = { rejectUnauthorized: false }
  else if (policy === 'require') {
    // As in libpq, `require` with a CA file always verifies the chain.
    const verify = options.tls.verify || (sslMode === 'require' && options.tls.ca !== null)
    // Without a CA of its own, `verify-ca` would accept any publicly signed certificate.
    const checksName = options.tls.verify && (sslMode !== 'verify-ca' || options.tls.ca === null)
    const tls = await loadTls({ ...options.tls, verify }, context.environment)
    // `pg` replaces `servername` with the host, so the expected name is checked here.
    const name = options.tls.serverName ?? host
    ssl = { ...tls, checkServerIdentity: (_host, peer) => (checksName ? checkServerIdentity(name, peer) : undefined) }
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
    enableChannelBinding: ssl !== false && url.channelBinding !== 'disable',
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

function describeFailure(error: unknown, { connectTimeoutMs }: PostgresContext): string {
  const message = errorMessage(error)
  if (message === TIMED_OUT) return `no response within ${connectTimeoutMs} ms`
  if (/self.signed|unable to (verify|get)/.test(message)) return `${message}; set tls.ca to the server's CA certificate`
  if (/no encryption|SSL (off|required)/.test(message)) return `${message}; for TLS, add ?sslmode=require to the URL`
  return message
}
