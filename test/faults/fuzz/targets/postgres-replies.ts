import { BrokerError, errorMessage } from '../../../../src/base/errors.ts'
import { connectPostgres, destroyPostgres } from '../../../../src/postgres-client/postgres.ts'
import type { FuzzTarget } from '../fuzz.ts'
import { conversation, replay, withServer } from '../mock-server.ts'

const TLS = { ca: null, cert: null, key: null, serverName: null, verify: true }
/** Separates messages that get their length after the mutation, so that the damage reaches the parsers of their bodies. */
const NEXT = '<next>'

export const int16 = (value: number): string => int32(value).slice(2)
export const int32 = (value: number): string => String.fromCharCode(...[24, 16, 8, 0].map((by) => (value >> by) & 255))

/** Frames messages, each of which is given as its type and body. */
export function frames(...messages: string[]): Buffer {
  return Buffer.from(
    messages.map((text) => text.slice(0, 1) + int32(text.length + 3) + text.slice(1)).join(''),
    'latin1',
  )
}

export function description(...types: number[]): string {
  const columns = types.map(
    (type, at) => `c${at}\0${int32(0)}${int16(0)}${int32(type)}${int16(-1)}${int32(-1)}${int16(0)}`,
  )
  return `T${int16(types.length)}${columns.join('')}`
}

export function row(...values: string[]): string {
  return `D${int16(values.length)}${values.map((value) => int32(value.length) + value).join('')}`
}

export const LOGGED_IN = [`R${int32(0)}`, 'STimeZone\0UTC\0', `K${int32(1)}${int32(2)}`, 'ZI']

/** Logs in, runs one query and returns its rows. */
export async function queryAt(port: number): Promise<unknown[]> {
  const options = { url: `postgres://u:p@127.0.0.1:${port}/d?sslmode=disable`, password: null, tls: TLS }
  const client = await connectPostgres(options, { connectTimeoutMs: 600_000, applicationName: 'test' })
  try {
    return (await client.query('SELECT $1', [1])).rows
  } catch (cause) {
    throw new BrokerError('UNAVAILABLE', errorMessage(cause), { cause })
  } finally {
    destroyPostgres(client)
  }
}

const RESULT = [
  ...['1', '2', description(25, 17, 3802, 1184, 1009, 1186)],
  row('text', 'a\\\\b\\001', '{"a":[1]}', '2026-01-02 03:04:05+00', '{a,{"b"}}', '1 day 02:00:00'),
  ...['NSNOTICE\0Mhello\0\0', `A${int32(1)}channel\0payload\0`, 'CSELECT 1\0', 'ZI'],
]
const FAILURE = ['ESERROR\0C22P02\0Minvalid input\0Rint4in\0\0', 'ZI']
const CONVERSATIONS = [
  [LOGGED_IN, RESULT],
  [[`R${int32(3)}`], LOGGED_IN, RESULT],
  [[`R${int32(5)}salt`], LOGGED_IN, FAILURE],
  [[`R${int32(10)}SCRAM-SHA-256\0\0`], [`R${int32(11)}r=NONCEx,s=c2FsdA==,i=16`], [`R${int32(12)}v=c2FsdA==`]],
]

/** What a PostgreSQL server sends to the connector and the authentication provider. */
export const target: FuzzTarget = {
  samples: () =>
    CONVERSATIONS.flatMap((turns) => [
      conversation(...turns.map((messages) => frames(...messages))),
      conversation(...turns.map((messages) => NEXT + messages.join(NEXT))),
    ]),
  run(input) {
    const encode = (reply: string, request: Buffer): Buffer => {
      if (!reply.startsWith(NEXT)) return Buffer.from(reply, 'latin1')
      const nonce = /,r=(.+)/.exec(request.toString('latin1'))?.[1] ?? ''
      return frames(...reply.replace('NONCE', nonce).split(NEXT).slice(1))
    }
    return withServer(replay(input, encode), queryAt)
  },
}
