import { expect, onTestFinished, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { until } from '../../support/wait.ts'
import { openTestApi, token } from './helpers.ts'

async function serve(body: () => AsyncIterable<Uint8Array>): Promise<string> {
  const route = { method: 'GET', path: '/file', role: 'read', tag: 'things', summary: 'Downloads.' } as const
  const api = await openTestApi({ routes: [{ ...route, download: () => ({ body: body(), filename: 'a"b.bin' }) }] })
  onTestFinished(() => api.stop())
  return `${api.address}/api/v1/file`
}

test('an error is a problem response before the first chunk, and breaks the connection after it', async () => {
  let chunks = 0
  let fail = () => {}
  const url = await serve(async function* () {
    if (chunks > 0) {
      yield Buffer.from('part')
      await new Promise<void>((resolve) => (fail = resolve))
    }
    throw new BrokerError('NO_QUORUM', 'No quorum')
  })
  expect(await (await fetch(url)).json()).toMatchObject({ status: 503, code: 'NO_QUORUM' })
  chunks = 1
  const response = await fetch(url)
  expect(response.headers.get('content-disposition')).toBe('attachment; filename="a_b.bin"')
  fail()
  await expect(response.arrayBuffer()).rejects.toThrow('terminated')
})

test('concurrent downloads are limited, and a client that leaves ends its download', async () => {
  let running = 0
  const url = await serve(async function* () {
    running++
    try {
      for (;;) yield Buffer.alloc(65_536)
    } finally {
      running--
    }
  })
  const responses = await Promise.all(Array.from({ length: 9 }, () => fetch(url)))
  expect(responses.map(({ status }) => status).sort()).toEqual([...Array(8).fill(200), 503])
  for (const { body } of responses) await body!.cancel()
  await until(() => expect(running).toBe(0))
  const again = await fetch(url)
  expect(again.status).toBe(200)
  await again.body!.cancel()
})

const [kept, other] = [token('kept', 'read'), token('other', 'admin')]

test.each([
  ['is removed', [kept, other], [kept]],
  ['loses its role', [kept, other], [kept, { ...other, role: 'read' as const }]],
  ['becomes required', [], [kept]],
])('a download is aborted when its configured token %s', async (_, before, after) => {
  let finish = () => {}
  const finishing = new Promise<void>((resolve) => (finish = resolve))
  async function* body() {
    yield Buffer.from('first')
    await finishing
    yield Buffer.from(' last')
  }
  const route = { method: 'GET', path: '/file', role: 'read', tag: 'things', summary: 'Downloads.' } as const
  const api = await openTestApi({ tokens: before, routes: [{ ...route, download: () => ({ body: body() }) }] })
  onTestFinished(() => api.stop())
  const download = (as?: { token: string }) =>
    fetch(`${api.address}/api/v1/file`, { headers: as ? { authorization: `Bearer ${as.token}` } : {} })
  const revoked = await download(before[1])
  const unaffected = before.length === 0 ? null : await download(kept)
  expect(revoked.status).toBe(200)
  api.setTokens(after)
  finish()
  await expect(revoked.text()).rejects.toThrow('terminated')
  expect(await (unaffected ?? (await download(kept))).text()).toBe('first last')
})
