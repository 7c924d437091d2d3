/** Responses of a faulty or unsupported server. Each is refused for its cause, long before the timeout of 10 minutes. */
import type { Socket } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { InvalidPluginResponse } from '../../../src/base/net/invalid-response.ts'
import { connectPostgres, destroyPostgres } from '../../../src/postgres-client/postgres.ts'
import { flood, withServer } from '../../faults/fuzz/mock-server.ts'
import {
  description,
  frames,
  int16,
  int32,
  LOGGED_IN,
  queryAt,
  row,
} from '../../faults/fuzz/targets/postgres-replies.ts'
import { PostgresServer, skipsPostgres } from '../../support/postgres.ts'

type Reply = Buffer | ((socket: Socket, request: Buffer) => void)

/** Queries a server that responds to each request with the next reply, and never hangs up. */
function queryWith(...replies: Reply[]): Promise<unknown[]> {
  const serve = (socket: Socket): void => {
    socket.on('data', (request: Buffer) => {
      const reply = replies.shift()
      if (typeof reply === 'function') reply(socket, request)
      else if (reply) socket.write(reply)
    })
  }
  return withServer(serve, queryAt)
}

const SASL = frames(`R${int32(10)}SCRAM-SHA-256\0\0`)
const challenges =
  (count: number, iterations: number): Reply =>
  (socket, request) => {
    const challenge = `R${int32(11)}r=${/,r=(.+)/.exec(String(request))![1]}x,s=c2FsdA==,i=${iterations}`
    socket.write(frames(...Array(count).fill(challenge)))
  }
const endless =
  (first: string, message: string): Reply =>
  (socket) => {
    socket.write(frames(first))
    flood(socket, frames(...Array(1000).fill(message)))
  }

test.each<[string, Reply[]]>([
  ['requires GSSAPI (gss) authentication, which is not supported; use scram-sha-256', [frames(`R${int32(7)}`)]],
  ['requires SSPI (sspi) authentication', [frames(`R${int32(9)}`)]],
  ['requires an unknown kind (99) of authentication', [frames(`R${int32(99)}`)]],
  ['is this a PostgreSQL port?', [Buffer.from('HTTP/1.1 400 Bad Request\r\n\r\n')]],
  ['an authentication request has more than 4096 bytes', [Buffer.from(`R${int32(5000)}`, 'latin1')]],
  ['an error message is malformed', [frames('EMno terminator')]],
  ['iteration count 100001 exceeds', [SASL, challenges(1, 100_001)]],
  ['repeated or out of order', [SASL, challenges(2, 4096)]],
])('a login fails with "%s"', async (cause, replies) => {
  await expect(queryWith(...replies)).rejects.toThrow(cause)
})

test.each<[string, Reply]>([
  ['has more than 8388608 bytes', Buffer.from(`D${int32(2_000_000_000)}`, 'latin1')],
  ['has more than 8388608 bytes', endless(description(25), row('x'.repeat(1000)))],
  ['has more than 100000 rows', endless(description(25), row(''))],
  ['has more than 1000000 errors and notices', endless('1', 'N\0')],
  ['more than 1664 columns', frames(description(...Array(1665).fill(25)))],
  ['not in text format', frames(`${description(1009).slice(0, -1)}\x01`, row('\x7f'.repeat(32)))],
  ['a row does not match its description', frames(description(25, 25), row())],
  ['a row is malformed', frames(description(25, 25), `D${int16(2)}${int32(0)}${int32(-8)}`)],
  ['a value of type 17 is malformed', frames(description(17), row('\\'), 'ZI')],
  ['a value of type 1184 is malformed', frames(description(1184), row('1'.repeat(1 << 20)), 'ZI')],
  ['unexpected message type 0x47', frames(`G\0${int16(0)}`)],
  ['repeated or out of order', frames(`R${int32(3)}`)],
  ['invalid response from PostgreSQL', frames(`t${int16(-1)}`)],
])('a query fails with "%s"', async (cause, reply) => {
  await expect(queryWith(frames(...LOGGED_IN), reply)).rejects.toThrow(cause)
})

test('messages are reassembled from single bytes', async () => {
  const trickle: Reply = async (socket) => {
    for (const byte of frames('1', description(25, 17), 'NMnote\0\0', row('a', '\\001\\\\'), 'CSELECT 1\0', 'ZI')) {
      await new Promise((resolve) => socket.write(Buffer.of(byte), () => setImmediate(resolve)))
    }
  }
  expect(await queryWith(frames(...LOGGED_IN), trickle)).toEqual([{ c0: 'a', c1: Buffer.from('\x01\\') }])
})

test.skipIf(skipsPostgres())('a real server: gss, long errors, and limits that apply to each response', async () => {
  const server = await PostgresServer.start({ hba: ['host all kerberos 127.0.0.1/32 gss'] })
  onTestFinished(() => server.close())
  const tls = { ca: null, cert: null, key: null, serverName: null, verify: true }
  const connect = (url: string) =>
    connectPostgres({ url, password: null, tls }, { connectTimeoutMs: 60_000, applicationName: 'test' })
  await expect(connect(`postgres://kerberos@127.0.0.1:${server.port}/postgres`)).rejects.toThrow(
    /^Cannot connect to PostgreSQL at 127.0.0.1:\d+: the server requires GSSAPI \(gss\) authentication/,
  )
  const client = await connect(server.url)
  onTestFinished(() => destroyPostgres(client))
  const error = await client.query('SELECT $1::int', ['x'.repeat(10 << 20)]).catch((thrown) => thrown)
  expect([error.code, error.message.length, typeof error.routine]).toEqual(['22P02', 8191, 'string'])
  const select = (bytes: number) => client.query("SELECT repeat('x', $1) AS text", [bytes])
  for (let count = 0; count < 2; count++) expect((await select(6 << 20)).rows[0].text).toHaveLength(6 << 20)
  await expect(select(9 << 20)).rejects.toBeInstanceOf(InvalidPluginResponse)
})
