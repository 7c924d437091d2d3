/** Finds out what an input means to one version of the source. It opens no connection. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type ConnectionOptions, type PeerCertificate, rootCertificates } from 'node:tls'
import pg from 'pg'
import type * as Program from '../../../src/cli/program.ts'
import type { AnyCommand } from '../../../src/command/commander.ts'
import type * as Configuration from '../../../src/config/index.ts'
import type * as Requests from '../../../src/mqtt/subscriptions/stream-requests.ts'
import type * as Postgres from '../../../src/postgres-client/postgres.ts'
import type { StreamStart } from '../../../src/stream/index.ts'

export type Kind = 'config' | 'reload' | 'flag' | 'command' | 'postgres' | 'replay' | 'offset'
export type Input = [kind: Kind, subject: string, value: string]
export type Recorded = [...Input, meaning: unknown]
export type Source = typeof Postgres & typeof Program & typeof Configuration & typeof Requests

export const REFUSED = 'refused'
const NOW_MS = Date.parse('2026-12-10T12:00:00Z')
/** The options without which an entry is invalid. */
const REQUIRED: Record<string, string[]> = {
  streams: ['streams.s.filters=a'],
  connectors: ['connectors.c.url=http://127.0.0.1/', 'connectors.c.out.0.filter=a'],
}

export class Readers {
  readonly program: AnyCommand
  readonly #source: Source
  readonly #scratch: string
  readonly #running: Configuration.LoadedConfig

  constructor(source: Source, scratch: string) {
    this.#source = source
    this.#scratch = scratch
    this.program = source.createProgram(() => {})
    this.#running = this.#load('log.level', '')
    writeFileSync(join(scratch, 'ca.pem'), rootCertificates[0]!)
  }

  /** Returns the meaning as a JSON value. A version that lacks the feature refuses the input. */
  async read([kind, subject, value]: Input): Promise<unknown> {
    try {
      return await this[kind](subject, value)
    } catch {
      return REFUSED
    }
  }

  config(key: string, value: string): unknown {
    return valueAt(this.#load(key, value).config, key)
  }

  reload(key: string, value: string): unknown {
    const { problems, effective } = this.#source.planReload(this.#running, this.#load(key, value))
    return problems.length > 0 ? REFUSED : valueAt(effective.config, key)
  }

  /** Only numbers are recorded. Other flags pass their text on. */
  flag(line: string, value: string): unknown {
    const option = commandOf(this.program, line).options.find(({ long }) => line.endsWith(` ${long}`))!
    const parsed: unknown = option.parseArg!(value, undefined)
    return Number.isFinite(parsed) ? parsed : REFUSED
  }

  /** Runs a command's checks, and returns the filters that its action would get. */
  async command(line: string, value: string): Promise<unknown> {
    const command = commandOf(this.program, line).action(() => {})
    if (command === this.program) return REFUSED
    const { write } = process.stderr
    process.stderr.write = () => true
    try {
      await this.program.parseAsync([...line.split(' '), value], { from: 'user' })
    } finally {
      process.stderr.write = write
    }
    return command.opts().filter ?? command.opts().topic ?? command.args
  }

  /** Returns how much a connection verifies: `plain`, `nothing`, `chain` or `name`. */
  async postgres(options: string, query: string): Promise<unknown> {
    const ca = options.includes('ca') ? join(this.#scratch, 'ca.pem') : null
    const tls = { ca, cert: null, key: null, serverName: null, verify: !options.includes('unverified') }
    const { connect } = pg.Client.prototype
    let meaning = REFUSED
    pg.Client.prototype.connect = function (this: pg.Client) {
      meaning = verifiedBy(this.ssl as ConnectionOptions | false)
      throw new Error('Only the settings are needed')
    }
    try {
      const url = `postgres://u:p@127.0.0.1/d?${query}`
      await this.#source
        .connectPostgres({ url, password: null, tls }, { connectTimeoutMs: 1, applicationName: 'test' })
        .catch(() => {})
    } finally {
      pg.Client.prototype.connect = connect
    }
    return meaning
  }

  /** Returns where a subscription starts in a stream that was created after 2000. */
  async replay(session: string, filter: string, streamOffset?: string): Promise<unknown> {
    const locate = (_stream: unknown, start: StreamStart) => ({ start, offsets: [0] })
    const services = { clock: { now: () => NOW_MS }, streams: { catalog: { find: () => ({}) }, readers: { locate } } }
    const request = { filter, streamOffset }
    const found = await this.#source.locateStream(
      services as never,
      'a' as never,
      request as never,
      null,
      session === 'persistent',
    )
    const { start = REFUSED } = found as { start?: StreamStart }
    if (typeof start === 'string') return start
    return start.timeMs < Date.parse('2000-01-01') ? 'earliest' : new Date(start.timeMs).toISOString()
  }

  offset(session: string, value: string): Promise<unknown> {
    return this.replay(session, '$stream/s', value)
  }

  #load(key: string, value: string): Configuration.LoadedConfig {
    const path = key.split('.')
    const file = join(this.#scratch, 'flockmq.yml')
    const lines = path.map((name, depth) => `${' '.repeat(depth)}${name}:`)
    writeFileSync(file, `${lines.join('\n')} ${value}\n${path[0] === 'connectors' ? '  type: http\n' : ''}`)
    const settings = (REQUIRED[path[0]!] ?? []).filter((setting) => !setting.startsWith(key))
    return this.#source.loadConfig({
      file,
      settings,
      environment: {},
      machine: { hostName: 'n1', memoryBytes: 2 ** 32, cores: 1 },
    })
  }
}

function valueAt(config: unknown, key: string): unknown {
  return key.split('.').reduce((inner, name) => (inner as Record<string, unknown> | undefined)?.[name], config) ?? null
}

function commandOf(program: AnyCommand, line: string): AnyCommand {
  return line
    .split(' ')
    .reduce((parent, word) => parent.commands.find((each) => each.name() === word) ?? parent, program)
}

function verifiedBy(tls: ConnectionOptions | false): string {
  if (tls === false) return 'plain'
  if (!tls.rejectUnauthorized) return 'nothing'
  return tls.checkServerIdentity!('', { subject: { CN: 'other.test' } } as PeerCertificate) ? 'name' : 'chain'
}
