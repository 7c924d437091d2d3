/** Runs a private PostgreSQL and PgBouncer on loopback ports. It does not import vitest, so the chaos run and benchmarks can use it. */
import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { promisify } from 'node:util'
import pg from 'pg'
import { freePorts } from './free-ports.ts'

const VERSIONS = '/usr/lib/postgresql'
const BIN = (existsSync(VERSIONS) ? readdirSync(VERSIONS) : [])
  .sort((a, b) => Number(b) - Number(a))
  .map((version) => join(VERSIONS, version, 'bin'))
  .find((directory) => existsSync(join(directory, 'initdb')))
const PGBOUNCER = [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin']
  .map((directory) => join(directory, 'pgbouncer'))
  .find(existsSync)
const START_TIMEOUT_MS = 60_000
const LOG_CHARACTERS_MAX = 8000

/** The superuser. It logs in with SCRAM-SHA-256, as do the roles that a test creates. */
export const POSTGRES_USER = { user: 'flock', password: 'postgres-secret', database: 'postgres' } as const

/** Returns whether tests that need PostgreSQL are skipped, and prints why. They are never skipped in CI. */
export function skipsPostgres(): boolean {
  if (process.env.CI || (BIN !== undefined && PGBOUNCER !== undefined)) return false
  console.warn(
    "The PostgreSQL tests are skipped. They need Debian's postgresql and pgbouncer (see docs/contributing/README.md)",
  )
  return true
}

export interface PostgresServerOptions {
  /** PEM texts. With them, both servers also accept TLS. `ca` verifies the certificates of clients that send one. */
  readonly tls?: { readonly cert: string; readonly key: string; readonly ca?: string }
  /** Further server settings. `fsync` is off by default, which loses nothing unless the machine crashes. */
  readonly settings?: Readonly<Record<string, string | number>>
  /** Lines of pg_hba.conf that precede the default, which is SCRAM for everyone. */
  readonly hba?: readonly string[]
  /** Two free ports, for a caller that allocates ports itself. */
  readonly ports?: readonly number[]
}

export class PostgresServer {
  readonly port: number
  /** The superuser's URL, with its password. */
  readonly url: string
  readonly #bouncerPort: number
  readonly #options: PostgresServerOptions
  /** PostgreSQL and PgBouncer refuse to run as root. */
  readonly #owner = process.getuid?.() === 0 ? { uid: idOfPostgres('-u'), gid: idOfPostgres('-g') } : null
  /** Not under TMPDIR, which the user postgres may be unable to enter. */
  readonly #directory = mkdtempSync('/tmp/flockmq-postgres-')
  readonly #spawnOptions = { ...this.#owner, cwd: this.#directory, env: { LC_ALL: 'C' } }
  #postgres: ChildProcess | null = null
  #bouncer: ChildProcess | null = null
  #paused: number[] = []

  /** Creates a database cluster and starts it. Resolves when it accepts connections. */
  static async start(options: PostgresServerOptions = {}): Promise<PostgresServer> {
    if (BIN === undefined) throw new Error("Debian's postgresql is not installed: see docs/contributing/README.md")
    const server = new PostgresServer(options.ports ?? (await freePorts(2)), options)
    try {
      await server.#initialize()
      await server.restart()
    } catch (error) {
      await server.close()
      throw error
    }
    return server
  }

  private constructor(ports: readonly number[], options: PostgresServerOptions) {
    this.port = ports[0]!
    this.#bouncerPort = ports[1]!
    this.url = urlOf(this.port)
    this.#options = options
    process.once('exit', this.#remove)
  }

  /** Runs SQL as the superuser on a new connection, and returns the rows of its last statement. */
  async query<Row = Record<string, unknown>>(text: string, values?: unknown[]): Promise<Row[]> {
    const client = new pg.Client({ ...POSTGRES_USER, host: '127.0.0.1', port: this.port, ssl: false })
    client.on('error', () => {})
    try {
      await client.connect()
      return [await client.query(text, values)].flat().at(-1)!.rows
    } finally {
      await client.end()
    }
  }

  /** Starts PgBouncer in transaction mode, with two server connections per user, and returns the superuser's URL for it. */
  async startPgBouncer(): Promise<string> {
    if (PGBOUNCER === undefined) throw new Error("Debian's pgbouncer is not installed: see docs/contributing/README.md")
    await end(this.#bouncer, 'SIGKILL')
    const { user, password } = POSTGRES_USER
    const tls = { client_tls_sslmode: 'allow', client_tls_cert_file: 'server.crt', client_tls_key_file: 'server.key' }
    const settings = {
      listen_addr: '127.0.0.1',
      listen_port: this.#bouncerPort,
      unix_socket_dir: '',
      pool_mode: 'transaction',
      default_pool_size: 2,
      server_round_robin: 1,
      server_login_retry: 1,
      auth_type: 'scram-sha-256',
      auth_file: 'users.txt',
      auth_user: user,
      ...(this.#options.tls && tls),
    }
    const lines = Object.entries(settings).map(([key, value]) => `${key} = ${value}\n`)
    this.#write('users.txt', `"${user}" "${password}"\n`)
    this.#write('pgbouncer.ini', `[databases]\n* = host=127.0.0.1 port=${this.port}\n[pgbouncer]\n${lines.join('')}`)
    this.#bouncer = spawn(PGBOUNCER, ['pgbouncer.ini'], this.#spawnOptions)
    await logs(this.#bouncer, 'process up')
    return urlOf(this.#bouncerPort)
  }

  /** Starts PostgreSQL on the same port and data. A running server is stopped first. */
  async restart(): Promise<void> {
    await this.stop()
    const { tls, settings } = this.#options
    const file = (name: string): string => join(this.#directory, name)
    const all = {
      listen_addresses: '127.0.0.1',
      port: this.port,
      unix_socket_directories: '',
      hba_file: file('hba.conf'),
      fsync: 'off',
      shared_buffers: '32MB',
      dynamic_shared_memory_type: 'mmap',
      jit: 'off',
      ...(tls && { ssl: 'on', ssl_cert_file: file('server.crt'), ssl_key_file: file('server.key') }),
      ...(tls?.ca && { ssl_ca_file: file('ca.crt') }),
      ...settings,
    }
    const flags = Object.entries(all).map(([key, value]) => `--${key}=${value}`)
    this.#postgres = spawn(join(BIN!, 'postgres'), ['-D', 'data', ...flags], this.#spawnOptions)
    await logs(this.#postgres, 'ready to accept connections')
  }

  /** A fast shutdown: sessions end with an error, and a checkpoint is written. PgBouncer keeps running. */
  async stop(): Promise<void> {
    this.resume()
    await end(this.#postgres, 'SIGINT')
  }

  /** An immediate shutdown, after which the next start runs crash recovery. SIGKILL would leak shared memory. */
  async crash(): Promise<void> {
    this.resume()
    await end(this.#postgres, 'SIGQUIT')
  }

  /** Freezes the server and its backends: connections stay open and new ones are accepted, but nothing responds. */
  pause(): void {
    if (!isRunning(this.#postgres)) return
    const pid = this.#postgres.pid!
    signal(pid, 'SIGSTOP')
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []
    this.#paused = [...children.map(Number), pid]
    for (const each of this.#paused) signal(each, 'SIGSTOP')
  }

  resume(): void {
    for (const pid of this.#paused.splice(0)) signal(pid, 'SIGCONT')
  }

  /** Stops both servers and deletes the data. */
  async close(): Promise<void> {
    await Promise.all([this.crash(), end(this.#bouncer, 'SIGKILL')])
    process.off('exit', this.#remove)
    this.#remove()
  }

  readonly #remove = (): void => {
    this.resume()
    this.#postgres?.kill('SIGQUIT')
    this.#bouncer?.kill('SIGKILL')
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 5 })
  }

  async #initialize(): Promise<void> {
    const { tls, hba = [] } = this.#options
    if (this.#owner) chownSync(this.#directory, this.#owner.uid, this.#owner.gid)
    this.#write('password', POSTGRES_USER.password)
    this.#write('hba.conf', [...hba, 'host all all 127.0.0.1/32 scram-sha-256\n'].join('\n'))
    if (tls) {
      this.#write('server.crt', tls.cert)
      this.#write('server.key', tls.key)
      this.#write('ca.crt', tls.ca ?? '')
    }
    const login = ['-U', POSTGRES_USER.user, '--pwfile=password', '--auth=scram-sha-256']
    const flags = ['-D', 'data', '--no-sync', '--no-locale', '--encoding=UTF8', ...login]
    await promisify(execFile)(join(BIN!, 'initdb'), flags, this.#spawnOptions)
  }

  #write(name: string, text: string): void {
    const path = join(this.#directory, name)
    writeFileSync(path, text, { mode: 0o600 })
    if (this.#owner) chownSync(path, this.#owner.uid, this.#owner.gid)
  }
}

function urlOf(port: number): string {
  const { user, password, database } = POSTGRES_USER
  return `postgres://${user}:${password}@127.0.0.1:${port}/${database}`
}

function idOfPostgres(flag: string): number {
  return Number(execFileSync('id', [flag, 'postgres'], { encoding: 'utf8' }))
}

/** Resolves when the process has logged the text. Its log is drained from then on. */
function logs(child: ChildProcess, text: string): Promise<void> {
  return new Promise((resolve, reject) => {
    let log = ''
    const fail = (why: unknown): void => reject(new Error(`${child.spawnfile} did not start: ${why}\n${log}`))
    setTimeout(fail, START_TIMEOUT_MS, 'timed out').unref()
    child.on('error', fail).on('close', (code) => fail(`it exited with ${code}`))
    child.stderr!.on('data', (chunk) => {
      log = `${log.slice(-LOG_CHARACTERS_MAX)}${chunk}`
      if (log.includes(text)) resolve()
    })
  })
}

function isRunning(child: ChildProcess | null): child is ChildProcess {
  return child?.pid !== undefined && child.exitCode === null && child.signalCode === null
}

async function end(child: ChildProcess | null, name: NodeJS.Signals): Promise<void> {
  if (isRunning(child) && child.kill(name)) await once(child, 'exit')
}

/** Signals a process that may have exited meanwhile. */
function signal(pid: number, name: NodeJS.Signals): void {
  try {
    process.kill(pid, name)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
  }
}
